"""Decodes maps into typed configurations and back, with otelcol's error messages.

Supported field types: structs, ``bool``, ``int``, ``float``, ``str``, ``Any``, lists, tuples, dicts, ``Literal``,
enums, ``X | None``, ``Section[X]``, and any class with a class method ``parse(text)`` that raises ``ValueError``. A
struct's class method ``prepared(raw)`` may rewrite the mapping first, to support deprecated keys. An optional struct is
switched on or off by ``enabled``.
"""

import types
from collections.abc import Iterable, Mapping
from enum import Enum
from functools import cache
from typing import Annotated, Any, Final, Literal, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec

from sextant.foundation.errors import SextantError
from sextant.telemetry.confmap.documents import DELIMITER, Expanded, plain
from sextant.telemetry.confmap.values import REDACTED, SECTION, Secret

S = TypeVar("S", bound=msgspec.Struct)
_MISSING: Final[Any] = object()
_GO_TYPES: Final = {
    bool: "bool",
    int: "int",
    float: "float64",
    str: "string",
    dict: "map[string]interface {}",
    list: "[]interface {}",
}


class DecodingError(SextantError):
    """A configuration has unknown keys or values of the wrong type; the text has one line for each."""

    def __init__(self, problems: Iterable[str]) -> None:
        self.problems = list(problems)
        super().__init__("decoding failed due to the following error(s):\n\n" + "\n".join(self.problems))


class InvalidError(SextantError):
    """A configuration is well-formed but fails validation. ``path`` locates the error."""

    def __init__(self, problems: Iterable[tuple[tuple[str, ...], str]]) -> None:
        self.problems = list(problems)
        super().__init__("\n".join(f"{DELIMITER.join(path)}: {text}" if path else text for path, text in self.problems))


def decode(raw: Mapping[str, Any] | None, struct: type[S]) -> S:
    """Read a configuration; what is not given has its default.

    Raises:
        DecodingError: unknown keys, or values of the wrong type.
        InvalidError: a struct refused its values.

    """
    decoder = _Decoder()
    value = decoder.struct(dict(raw or {}), struct, (), None)
    if decoder.problems:
        raise DecodingError(decoder.problems)
    if decoder.invalid:
        raise InvalidError(decoder.invalid)
    result: S = value
    return result


@cache
def _hints(struct: type[msgspec.Struct]) -> dict[str, Any]:
    return get_type_hints(struct, include_extras=True)


class _Decoder:
    """A decoder that continues after errors and collects them."""

    def __init__(self) -> None:
        self.problems: list[str] = []
        self.invalid: list[tuple[tuple[str, ...], str]] = []

    def struct(self, raw: dict[str, Any], struct: type[msgspec.Struct], path: tuple[str, ...], base: Any) -> Any:
        """Read a struct over ``base``, or over the defaults of its fields."""
        prepared = getattr(struct, "prepared", None)
        try:
            given = prepared(raw) if prepared is not None else raw
        except ValueError as error:
            self.invalid.append((path, str(error)))
            return _MISSING
        fields = {field.encode_name: field for field in msgspec.structs.fields(struct)}
        if unknown := sorted(given.keys() - fields.keys()):
            keys = ", ".join(unknown)
            self.problems.append(f"{_quoted(path)} has invalid keys: {keys} (valid values: {sorted(fields)})")
        before = len(self.problems), len(self.invalid)
        values: dict[str, Any] = {}
        for key, field in fields.items():
            default = _default(field, base)
            if key in given:
                value = self.value(given[key], _hints(struct)[field.name], (*path, key), default)
            else:
                value = default
            if value is _MISSING and key not in given:
                self.invalid.append(((*path, key), "must be specified"))
            values[field.name] = value
        if before != (len(self.problems), len(self.invalid)):
            return _MISSING
        try:
            return struct(**values)
        except ValueError as error:
            self.invalid.append((path, str(error)))
            return _MISSING

    def value(self, raw: Any, kind: Any, path: tuple[str, ...], default: Any) -> Any:
        """Read a value of type ``kind``; nothing (null) leaves the default."""
        kind, is_section = _unwrapped(kind)
        options = _options(kind)
        wants_text = any(
            option is str or (hasattr(option, "parse") and not issubclass(option, int | float)) for option in options
        )
        if isinstance(raw, Expanded):
            raw = raw.text if wants_text and not (raw.value is None and type(None) in options) else raw.value
        if raw is None:
            return self._nothing(options, path, default, is_section=is_section)
        if Any in options:
            return plain(raw)
        fitting = [option for option in options if _fits(raw, option)]
        if not fitting:
            wanted = " or ".join(_type_name(option) for option in options if option is not type(None))
            got = _GO_TYPES.get(type(raw), type(raw).__name__)
            self.problems.append(f"{_quoted(path)} expected type '{wanted}', got unconvertible type '{got}'")
            return default
        if type(None) in options and _is_struct(fitting[0]) and "enabled" not in _hints(fitting[0]):
            return self._switched(raw, fitting[0], path, default)
        return self._read(raw, fitting[0], path, default)

    def _switched(self, raw: dict[str, Any], kind: Any, path: tuple[str, ...], default: Any) -> Any:
        """Decode an optional struct. A disabled one must be well-formed, but is not validated."""
        before = len(self.invalid)
        value = self._read({key: inner for key, inner in raw.items() if key != "enabled"}, kind, path, default)
        if self.value(raw.get("enabled"), bool, (*path, "enabled"), default=True):
            return value
        del self.invalid[before:]
        return None

    def _nothing(self, options: tuple[Any, ...], path: tuple[str, ...], default: Any, *, is_section: bool) -> Any:
        structs = [option for option in options if _is_struct(option)]
        if structs and (default is _MISSING or (is_section and default is None)):
            return self.struct({}, structs[0], path, None)
        if default is _MISSING:
            return next((option() for option in options if option in (str, int, float, bool)), None)
        return default

    def _read(self, raw: Any, kind: Any, path: tuple[str, ...], default: Any) -> Any:
        if _is_struct(kind):
            return self.struct(raw, kind, path, default if isinstance(default, kind) else None)
        origin, inner = get_origin(kind), get_args(kind)
        if kind in (dict, list):
            return plain(raw)
        if origin in (dict, Mapping, types.MappingProxyType) or (
            isinstance(origin, type) and issubclass(origin, Mapping)
        ):
            return {key: self.value(item, inner[1], (*path, key), _MISSING) for key, item in raw.items()}
        if origin in (list, tuple):
            items = raw.split(",") if isinstance(raw, str) and raw else [] if raw == "" else raw
            return origin(self.value(item, inner[0], (*path, str(n)), _MISSING) for n, item in enumerate(items))
        if origin is Literal or (isinstance(kind, type) and issubclass(kind, Enum)):
            return self._choice(raw, kind, path, default)
        if hasattr(kind, "parse"):
            return self._parsed(raw, kind, path, default)
        return kind(raw) if kind in (float, int) else raw

    def _choice(self, raw: Any, kind: Any, path: tuple[str, ...], default: Any) -> Any:
        choices = {choice: choice for choice in get_args(kind)} or {choice.value: choice for choice in kind}
        if raw in choices:
            return choices[raw]
        if isinstance(raw, str) and raw.lower() in choices:
            return choices[raw.lower()]
        self.problems.append(f"{_quoted(path)} unsupported value {_go(raw)} (valid values: {list(choices)})")
        return default

    def _parsed(self, raw: Any, kind: Any, path: tuple[str, ...], default: Any) -> Any:
        try:
            return kind.parse(raw)
        except ValueError as error:
            self.problems.append(f"{_quoted(path)} {error}")
            return default


def _default(field: msgspec.structs.FieldInfo, base: Any) -> Any:
    if base is not None:
        return getattr(base, field.name)
    if field.default is not msgspec.NODEFAULT:
        return field.default
    return field.default_factory() if field.default_factory is not msgspec.NODEFAULT else _MISSING


def _unwrapped(kind: Any) -> tuple[Any, bool]:
    if get_origin(kind) is Annotated:
        inner, *marks = get_args(kind)
        return inner, SECTION in marks
    return kind, False


def _options(kind: Any) -> tuple[Any, ...]:
    return get_args(kind) if get_origin(kind) in (Union, types.UnionType) else (kind,)


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct)


def _fits(raw: Any, kind: Any) -> bool:
    """Whether a value has the form that ``kind`` is read from."""
    origin = get_origin(kind)
    if _is_struct(kind) or kind is dict or (isinstance(origin, type) and issubclass(origin, Mapping)):
        return isinstance(raw, dict)
    if kind is list or origin in (list, tuple):
        return isinstance(raw, list | str)
    if hasattr(kind, "parse") and issubclass(kind, int | float):
        return isinstance(raw, str | int) and not isinstance(raw, bool)
    if kind is float:
        return isinstance(raw, int | float) and not isinstance(raw, bool)
    if kind is int:
        return type(raw) is int or (type(raw) is float and raw.is_integer())
    if kind is bool:
        return type(raw) is bool
    if origin is Literal:
        return type(raw) in {type(choice) for choice in get_args(kind)}
    return kind is not type(None) and isinstance(raw, str)


def _type_name(kind: Any) -> str:
    if _is_struct(kind):
        return "map"
    return _GO_TYPES.get(kind) or _GO_TYPES.get(get_origin(kind) or str, "string")


def _quoted(path: tuple[str, ...]) -> str:
    return f"'{'.'.join(path)}'"


def _go(value: Any) -> str:
    return f'"{value}"' if isinstance(value, str) else str(value)


def encode(value: Any, *, reveals_secrets: bool = False) -> Any:
    """Encode a configuration as plain data, the inverse of ``decode``. Secrets are redacted unless requested."""
    if isinstance(value, msgspec.Struct):
        fields = {field.encode_name: getattr(value, field.name) for field in msgspec.structs.fields(value)}
        return {
            key: encode(inner, reveals_secrets=reveals_secrets) for key, inner in fields.items() if inner is not None
        }
    if isinstance(value, Secret):
        return str(value) if reveals_secrets else REDACTED
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, Mapping):
        return {str(key): encode(inner, reveals_secrets=reveals_secrets) for key, inner in value.items()}
    if isinstance(value, list | tuple | frozenset | set):
        return [encode(inner, reveals_secrets=reveals_secrets) for inner in value]
    return value if type(value) in (bool, int, float, str, type(None)) else str(value)
