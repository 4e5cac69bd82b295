"""Field paths and field errors, with the texts of upstream's field.Error."""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import orjson

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.kube.apimachinery.steps import count_step

NOT_FOUND = "FieldValueNotFound"
REQUIRED = "FieldValueRequired"
DUPLICATE = "FieldValueDuplicate"
INVALID = "FieldValueInvalid"
NOT_SUPPORTED = "FieldValueNotSupported"
FORBIDDEN = "FieldValueForbidden"
TOO_LONG = "FieldValueTooLong"
TOO_MANY = "FieldValueTooMany"
TOO_FEW = "FieldValueTooFew"
TOO_SHORT = "FieldValueTooShort"
TYPE_INVALID = "FieldValueTypeInvalid"
INTERNAL = "InternalError"

_TITLES = {
    NOT_FOUND: "Not found",
    REQUIRED: "Required value",
    DUPLICATE: "Duplicate value",
    INVALID: "Invalid value",
    NOT_SUPPORTED: "Unsupported value",
    FORBIDDEN: "Forbidden",
    TOO_LONG: "Too long",
    TOO_MANY: "Too many",
    TOO_FEW: "Too few",
    TOO_SHORT: "Too short",
    TYPE_INVALID: "Invalid value",
    INTERNAL: "Internal error",
}
_WITHOUT_VALUE = frozenset({REQUIRED, FORBIDDEN, TOO_LONG, TOO_SHORT, INTERNAL})
IMMUTABLE_MESSAGE = "field is immutable"


class _Omitted:
    """Marks a value that must not be shown."""

    def __repr__(self) -> str:
        return "OMITTED"


OMITTED = _Omitted()


class Path:
    """A field path for validation errors. ``Path("spec").child("ports").index(0).key("a")`` is ``spec.ports[0][a]``."""

    __slots__ = ("_text",)

    def __init__(self, *names: str) -> None:
        self._text = ".".join(names)

    def child(self, *names: str) -> Path:
        # Validation makes a path for every field that it looks at, so this skips __init__.
        path = object.__new__(Path)
        path._text = ".".join((self._text, *names) if self._text else names)
        return path

    def index(self, position: int) -> Path:
        count_step()  # every kind's validation comes here for each item, and to `key` for each entry
        path = object.__new__(Path)
        path._text = f"{self._text}[{position}]"
        return path

    def key(self, key: str) -> Path:
        count_step()
        return Path(f"{self._text}[{key}]")

    def __str__(self) -> str:
        return self._text or "<nil>"

    @property
    def prefix(self) -> str:
        """Return the text to prepend to a relative field path. It is empty for the root."""
        return self._text

    def __repr__(self) -> str:
        return f"Path({self._text!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Path) and other._text == self._text

    def __hash__(self) -> int:
        return hash(self._text)


@dataclass(frozen=True, slots=True)
class FieldError:
    """A validation error of one field (field.Error).

    ``str`` gives ``<field>: <title>: <value>: <detail>``, as upstream prints it.
    """

    type: str
    field: str
    bad_value: Any = ""
    detail: str = ""

    @property
    def body(self) -> str:
        """Return the error message without the field path, as used in a Status's ``details.causes[].message``."""
        count_step()
        text = _TITLES.get(self.type, self.type)
        if self.type not in _WITHOUT_VALUE and self.bad_value is not OMITTED:
            text = f"{text}: {format_value(self.bad_value)}"
        return f"{text}: {self.detail}" if self.detail else text

    def __str__(self) -> str:
        return f"{self.field}: {self.body}"


def format_value(value: Any) -> str:
    """Return a bad value as upstream prints it: plain numbers and booleans, quoted strings, compact sorted JSON."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        return quote(value)
    if isinstance(value, float):
        return format_float(value)
    if isinstance(value, int):
        return str(value)
    return orjson.dumps(value, default=str, option=orjson.OPT_SORT_KEYS).decode()


def format_float(value: float) -> str:
    """Format a finite number like Go's ``%v``; zero has no sign."""
    return format_general(value or 0.0) if math.isfinite(value) else repr(value)


def _of(path: Path | str) -> str:
    return path if isinstance(path, str) else str(path)


def required(path: Path | str, detail: str = "") -> FieldError:
    return FieldError(REQUIRED, _of(path), "", detail)


def invalid(path: Path | str, value: Any, detail: str) -> FieldError:
    return FieldError(INVALID, _of(path), value, detail)


def not_supported(path: Path | str, value: Any, supported: Iterable[Any]) -> FieldError:
    names = ", ".join(quote(item if isinstance(item, str) else format_value(item)) for item in supported)
    return FieldError(NOT_SUPPORTED, _of(path), value, f"supported values: {names}" if names else "")


def forbidden(path: Path | str, detail: str) -> FieldError:
    return FieldError(FORBIDDEN, _of(path), "", detail)


def duplicate(path: Path | str, value: Any) -> FieldError:
    return FieldError(DUPLICATE, _of(path), value)


def not_found(path: Path | str, value: Any) -> FieldError:
    return FieldError(NOT_FOUND, _of(path), value)


def too_long(path: Path | str, _value: Any, maximum: int) -> FieldError:
    unit = "byte" if maximum == 1 else "bytes"
    return FieldError(TOO_LONG, _of(path), "<value omitted>", f"may not be more than {maximum} {unit}")


def too_many(path: Path | str, actual: int, maximum: int) -> FieldError:
    unit = "item" if maximum == 1 else "items"
    return FieldError(TOO_MANY, _of(path), actual if actual >= 0 else OMITTED, f"must have at most {maximum} {unit}")


def too_short(path: Path | str, value: str, minimum: int) -> FieldError:
    unit = "character" if minimum == 1 else "characters"
    return FieldError(TOO_SHORT, _of(path), value, f"must be at least {minimum} {unit}")


def too_few(path: Path | str, actual: int, minimum: int) -> FieldError:
    unit = "item" if minimum == 1 else "items"
    return FieldError(TOO_FEW, _of(path), actual, f"must have at least {minimum} {unit}")


def type_invalid(path: Path | str, value: Any, detail: str) -> FieldError:
    return FieldError(TYPE_INVALID, _of(path), value, detail)


def internal(path: Path | str, detail: str) -> FieldError:
    return FieldError(INTERNAL, _of(path), "", detail)


def immutable(path: Path | str, value: Any) -> FieldError:
    return FieldError(INVALID, _of(path), value, IMMUTABLE_MESSAGE)


def aggregate(errors: Sequence[FieldError]) -> str:
    """Join field errors into one message without duplicates. Several messages are enclosed in brackets."""
    texts = list(dict.fromkeys(str(error) for error in errors))
    return texts[0] if len(texts) == 1 else f"[{', '.join(texts)}]" if texts else ""
