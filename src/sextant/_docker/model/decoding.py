"""Decodes a request's body by the rules of Go's ``encoding/json``, on which Docker's clients rely.

A key matches a field in any letter case, an unknown key is skipped, and ``null`` leaves a field at its default.
"""

from functools import cache
from typing import Annotated, Any, TypeVar

import msgspec
from msgspec import inspect

from sextant._docker.errors import InvalidParameterError

Target = TypeVar("Target")

StrSlice = Annotated[list[str], msgspec.Meta(extra={"accepts_string": True})]
"""A list of strings, for which a client may send one string."""
Unsigned = Annotated[int, msgspec.Meta(ge=0)]

_ZERO_VALUES: dict[type, object] = {
    inspect.StrType: "",
    inspect.IntType: 0,
    inspect.BoolType: False,
    inspect.ListType: [],
    inspect.DictType: {},
    inspect.StructType: {},
}


class Body(msgspec.Struct, rename="pascal"):
    """The base of a request's types. The field ``working_dir`` has the key ``WorkingDir``, and needs a default."""


def decode(body: bytes, target: type[Target]) -> Target:
    """Decode ``body``, or raise InvalidParameterError. An empty body gives the defaults."""
    return convert(parse_json(body or b"null"), target)


def parse_json(body: bytes) -> Any:
    try:
        return msgspec.json.decode(body.decode(errors="replace"))
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidParameterError(f"invalid JSON: {error}") from None


def convert(document: object, target: type[Target]) -> Target:
    """Do what ``decode`` does, with a document that has been parsed already."""
    kind: Any = target
    try:
        return msgspec.convert(_normalize(document, _type_info(kind)), target)
    except msgspec.ValidationError as error:
        raise InvalidParameterError(f"invalid JSON: {error}") from None


_type_info = cache(inspect.type_info)


def _normalize(value: Any, kind: inspect.Type) -> Any:
    """Rewrite what Go accepts into what msgspec accepts. A value of a wrong type stays, for msgspec to report."""
    if isinstance(kind, inspect.Metadata):
        is_single = isinstance(value, str) and "accepts_string" in (kind.extra or ())
        return _normalize([value] if is_single else value, kind.type)
    if value is None:
        return _ZERO_VALUES.get(type(kind))
    match kind, value:
        case inspect.UnionType(types=alternatives), _:
            for alternative in alternatives:
                value = _normalize(value, alternative)
        case inspect.StructType(fields=fields), dict():
            return _normalize_fields(value, fields)
        case inspect.ListType(item_type=item_type), list():
            return [_normalize(item, item_type) for item in value]
        case inspect.DictType(value_type=value_type), dict():
            return {key: _normalize(item, value_type) for key, item in value.items()}
        case inspect.IntType(), int() if not -(1 << 63) <= value < 1 << 63:
            raise InvalidParameterError("invalid JSON: a number does not fit into 64 bits")
    return value


def _normalize_fields(document: dict[str, Any], fields: tuple[inspect.Field, ...]) -> dict[str, Any]:
    by_key = {field.encode_name.lower(): field for field in fields}
    normalized = {}
    for key, value in document.items():
        field = by_key.get(key.lower())
        if field is not None and value is not None:
            normalized[field.encode_name] = _normalize(value, field.type)
    return normalized
