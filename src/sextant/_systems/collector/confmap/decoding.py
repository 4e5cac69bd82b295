"""Decodes maps into typed configurations and back, with otelcol's error messages.

Supported field types: structs, ``bool``, ``int``, ``float``, ``str``, ``Any``, lists, tuples, dicts, ``Literal``,
enums, ``X | None``, ``Section[X]``, and any class with a class method ``parse(text)`` that raises ``ValueError``. A
struct's class method ``prepared(raw)`` may rewrite the mapping first, to support deprecated keys. An optional struct is
switched on or off by ``enabled``.
"""

from collections.abc import Iterable, Mapping
from enum import Enum
from functools import cache
from types import NoneType
from typing import Annotated, Any, Final, Literal, get_args, get_origin, get_type_hints

import msgspec

from sextant._shared.foundation.decoding import UNSET, Decoder, Shape, Target, alternatives
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.secrets import is_secret_name, mask_secrets
from sextant._systems.collector.confmap.documents import DELIMITER, Expanded, plain
from sextant._systems.collector.confmap.values import REDACTED, SECTION, Secret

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


def decode[S: msgspec.Struct](raw: Mapping[str, Any] | None, struct: type[S]) -> S:
    """Decode a component's configuration. Omitted fields get their defaults.

    Raises:
        DecodingError: unknown keys, or values of the wrong type.
        InvalidError: a struct refused its values.

    """
    decoder = _Decoder()
    value = decoder.decode(dict(raw or {}), Target(struct))
    if decoder.problems:
        raise DecodingError(decoder.problems)
    if decoder.invalid:
        raise InvalidError(decoder.invalid)
    result: S = value
    return result


@cache
def _hints(struct: type[msgspec.Struct]) -> dict[str, Any]:
    return get_type_hints(struct, include_extras=True)


class _Decoder(Decoder):
    """A decoder that continues after errors and collects them."""

    struct_type = msgspec.Struct

    def __init__(self) -> None:
        super().__init__()
        self.invalid: list[tuple[tuple[str, ...], str]] = []

    def _struct(self, raw: dict[str, Any], target: Target) -> Any:
        """Decode a mapping into a struct. Omitted fields come from ``target.default``, else from their own defaults."""
        struct, path = target.kind, target.path
        base = target.default if isinstance(target.default, struct) else None
        prepared = getattr(struct, "prepared", None)
        try:
            given = prepared(raw) if prepared is not None else raw
        except ValueError as error:
            self.invalid.append((path, str(error)))
            return UNSET
        fields = {field.encode_name: field for field in msgspec.structs.fields(struct)}
        if unknown := sorted(given.keys() - fields.keys()):
            keys = ", ".join(unknown)
            self.problems.append(f"{_quoted(path)} has invalid keys: {keys} (valid values: {sorted(fields)})")
        before = len(self.problems), len(self.invalid)
        values: dict[str, Any] = {}
        for key, field in fields.items():
            default = _default(field, base)
            if key in given:
                value = self.decode(given[key], Target(_hints(struct)[field.name], (*path, key), default))
            else:
                value = default
            if value is UNSET and key not in given:
                self.invalid.append(((*path, key), "must be specified"))
            values[field.name] = value
        if before != (len(self.problems), len(self.invalid)):
            return UNSET
        try:
            return struct(**values)
        except ValueError as error:
            self.invalid.append((path, str(error)))
            return UNSET

    def decode(self, raw: Any, target: Target) -> Any:
        kind, is_section = _unwrapped(target.kind)
        options = alternatives(kind)
        target = target._replace(kind=kind)
        if isinstance(raw, Expanded):
            wants_text = any(
                option is str or (hasattr(option, "parse") and not issubclass(option, int | float))
                for option in options
            )
            raw = raw.text if wants_text and not (raw.value is None and NoneType in options) else raw.value
        if raw is None and is_section and target.default is None and any(map(_is_struct, options)):
            raw, target = {}, Target(next(filter(_is_struct, options)), target.path)
        elif NoneType in options and _is_struct(chosen := self._choose(raw, kind)) and "enabled" not in _hints(chosen):
            return self._switched(raw, target._replace(kind=chosen))
        return super().decode(raw, target)

    def _switched(self, raw: dict[str, Any], target: Target) -> Any:
        """Decode an optional struct that its ``enabled`` key switches on or off.

        A disabled struct must have known keys and the right types, but its values are not validated.
        """
        before = len(self.invalid)
        value = self._struct({key: inner for key, inner in raw.items() if key != "enabled"}, target)
        if self.decode(raw.get("enabled"), Target(bool, (*target.path, "enabled"), default=True)):
            return value
        del self.invalid[before:]
        return None

    def _is_null(self, raw: Any) -> bool:
        return raw is None

    def _null(self, target: Target) -> Any:
        if target.default is not UNSET:
            return target.default
        options = alternatives(target.kind)
        if struct := next(filter(_is_struct, options), None):
            return self._struct({}, Target(struct, target.path))
        return next((option() for option in options if option in (str, int, float, bool)), None)

    def _plain(self, raw: Any) -> Any:
        return plain(raw)

    def _fits(self, raw: Any, kind: Any) -> bool:
        shape = self._shape(kind)
        if kind is dict or shape in (Shape.STRUCT, Shape.MAP):
            return isinstance(raw, dict)
        if kind is list or shape is Shape.LIST:
            return isinstance(raw, list | str)
        if hasattr(kind, "parse") and issubclass(kind, int | float):
            return isinstance(raw, str | int) and not isinstance(raw, bool)
        if kind is float:
            return isinstance(raw, int | float) and not isinstance(raw, bool)
        if kind is int:
            return type(raw) is int or (type(raw) is float and raw.is_integer())
        if get_origin(kind) is Literal:
            return type(raw) in {type(choice) for choice in get_args(kind)}
        return isinstance(raw, bool if kind is bool else str)

    def _mismatch(self, raw: Any, target: Target) -> str:
        wanted = " or ".join(_type_name(option) for option in alternatives(target.kind) if option is not NoneType)
        got = _GO_TYPES.get(type(raw), type(raw).__name__)
        return f"{_quoted(target.path)} expected type '{wanted}', got unconvertible type '{got}'"

    def _entries(self, raw: dict[str, Any]) -> Iterable[tuple[str, Any]]:
        return raw.items()

    def _items(self, raw: list[Any] | str, _target: Target) -> Iterable[Any]:
        return raw.split(",") if isinstance(raw, str) and raw else raw

    def _scalar(self, raw: Any, target: Target) -> Any:
        kind = target.kind
        if get_origin(kind) is Literal or (isinstance(kind, type) and issubclass(kind, Enum)):
            return self._choice(raw, kind, target.path, target.default)
        if not hasattr(kind, "parse"):
            return kind(raw) if kind in (float, int) else plain(raw)
        try:
            return kind.parse(raw)
        except ValueError as error:
            self.problems.append(f"{_quoted(target.path)} {error}")
            return target.default

    def _choice(self, raw: Any, kind: Any, path: tuple[str, ...], default: Any) -> Any:
        choices = {choice: choice for choice in get_args(kind)} or {choice.value: choice for choice in kind}
        if raw in choices:
            return choices[raw]
        if isinstance(raw, str) and raw.lower() in choices:
            return choices[raw.lower()]
        self.problems.append(f"{_quoted(path)} unsupported value {_go(raw)} (valid values: {list(choices)})")
        return default


def _default(field: msgspec.structs.FieldInfo, base: Any) -> Any:
    if base is not None:
        return getattr(base, field.name)
    if field.default is not msgspec.NODEFAULT:
        return field.default
    return field.default_factory() if field.default_factory is not msgspec.NODEFAULT else UNSET


def _unwrapped(kind: Any) -> tuple[Any, bool]:
    if get_origin(kind) is Annotated:
        inner, *marks = get_args(kind)
        return inner, SECTION in marks
    return kind, False


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct)


def _type_name(kind: Any) -> str:
    if _is_struct(kind):
        return "map"
    return _GO_TYPES.get(kind) or _GO_TYPES.get(get_origin(kind) or str, "string")


def _quoted(path: tuple[str, ...]) -> str:
    return f"'{'.'.join(path)}'"


def _go(value: Any) -> str:
    return f'"{value}"' if isinstance(value, str) else str(value)


def encode(value: Any, *, reveals_secrets: bool = False) -> Any:
    """Encode a configuration struct as plain dicts, lists and scalars.

    Secrets are redacted unless ``reveals_secrets``.
    """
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
        section = value if reveals_secrets else _redacted("", value)
        return {str(key): encode(inner, reveals_secrets=reveals_secrets) for key, inner in section.items()}
    if isinstance(value, list | tuple | frozenset | set):
        return [encode(inner, reveals_secrets=reveals_secrets) for inner in value]
    if type(value) in (bool, int, float, type(None)):
        return value
    return str(value) if reveals_secrets else mask_secrets(str(value))


def _redacted(key: str, value: Any, *, is_header: bool = False) -> Any:
    """Redact an entry of a free-form section, which has no types to mark its secrets. Any header may be one."""
    is_header = is_header or key in ("headers", "headers_list", "http_headers", "proxy_connect_header")
    if isinstance(value, list):
        return [_redacted(key, item, is_header=is_header) for item in value]
    if isinstance(value, Mapping):
        return {name: _redacted(str(name), inner, is_header=is_header) for name, inner in value.items()}
    is_secret = is_secret_name(key) or (is_header and key != "name")
    return REDACTED if is_secret and type(value) in (str, int, float) else value
