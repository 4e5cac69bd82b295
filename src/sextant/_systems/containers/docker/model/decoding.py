"""Decodes a request's body by the rules of Go's ``encoding/json``, on which Docker's clients rely.

A key matches a field in any letter case, an unknown key is skipped, and ``null`` leaves a field at its default.
Two keys that match one field are applied in their order.
"""

import json
import re
from functools import cache
from typing import Annotated, Any, NoReturn

import msgspec
from msgspec import inspect

from sextant._systems.containers.docker.errors import InvalidParameterError

StrSlice = Annotated[list[str], msgspec.Meta(extra={"accepts_string": True})]
"""A list of strings, for which a client may send one string."""
Unsigned = Annotated[int, msgspec.Meta(ge=0)]

_SURROGATE = re.compile(r"[\ud800-\udfff]")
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


def decode[Target](body: bytes, target: type[Target]) -> Target:
    """Decode ``body``, or raise InvalidParameterError. An empty body gives the defaults."""
    return convert(parse_json(body or b"null"), target)


def parse_json(body: bytes) -> Any:
    text = body.decode(errors="replace")
    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError) as error:
        try:
            return _parse_leniently(text)
        except ValueError, RecursionError:
            raise InvalidParameterError(f"invalid JSON: {error}") from None


def _parse_leniently(text: str) -> Any:
    """Read what only Go accepts: half a surrogate pair, a number of any size, and a surplus closing bracket."""
    text = text.strip(" \t\r\n")
    document, end = json.JSONDecoder(parse_constant=_refuse_constant).raw_decode(text)
    if text[end:].lstrip()[:1] not in ("", "}", "]"):
        raise ValueError("unexpected content after JSON")
    return json.loads(_SURROGATE.sub("\ufffd", json.dumps(document, ensure_ascii=False)))


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is no JSON")


def convert[Target](document: object, target: type[Target]) -> Target:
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
    normalized: dict[str, Any] = {}
    for key, value in document.items():
        field = by_key.get(key.lower())
        if field is None:
            continue
        name = field.encode_name
        if value is None:
            if isinstance(field.type, inspect.UnionType | inspect.ListType | inspect.DictType):  # Go's can be nil
                normalized.pop(name, None)
            continue
        earlier, later = normalized.get(name), _normalize(value, field.type)
        normalized[name] = earlier | later if isinstance(earlier, dict) and isinstance(later, dict) else later
    return normalized
