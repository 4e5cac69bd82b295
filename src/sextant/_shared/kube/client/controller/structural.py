"""Generates structural OpenAPI schemas from msgspec Structs."""

from inspect import cleandoc
from typing import Any

import msgspec
from msgspec import inspect

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller.builtin_schemas import builtin_schema
from sextant._shared.kube.client.generics import OPENAPI_NAME

_SCALARS: dict[type[inspect.Type], JSONObject] = {
    inspect.BoolType: {"type": "boolean"},
    inspect.DateTimeType: {"type": "string", "format": "date-time"},
    inspect.BytesType: {"type": "string", "format": "byte"},
}
_LIMITS = {
    "ge": "minimum",
    "gt": "minimum",
    "le": "maximum",
    "lt": "maximum",
    "multiple_of": "multipleOf",
    "min_length": "minLength",
    "max_length": "maxLength",
    "pattern": "pattern",
}

CONDITION_LIST: JSONObject = {
    "type": "array",
    "x-kubernetes-list-type": "map",
    "x-kubernetes-list-map-keys": ["type"],
    "items": {
        "type": "object",
        "required": ["lastTransitionTime", "message", "reason", "status", "type"],
        "properties": {
            "lastTransitionTime": {"type": "string", "format": "date-time"},
            "message": {"type": "string", "maxLength": 32768},
            "observedGeneration": {"type": "integer", "format": "int64", "minimum": 0},
            "reason": {"type": "string", "minLength": 1, "maxLength": 1024},
            "status": {"type": "string", "enum": ["True", "False", "Unknown"]},
            "type": {"type": "string", "maxLength": 316},
        },
    },
}


def schema_of(kind: Any) -> JSONObject:
    """Return the structural schema of a type.

    Raises:
        TypeError: the type has no structural schema; the message names it.

    """
    try:
        return _schema(inspect.type_info(kind))
    except RecursionError:
        raise TypeError(f"{kind} contains itself, which a structural schema cannot say: use Any there") from None


def status_schema(kind: Any) -> JSONObject:
    """Return the OpenAPI schema of a status type, with ``conditions`` and ``observedGeneration`` added."""
    schema: JSONObject = {"type": "object"} if kind is type(None) else schema_of(kind)
    properties = schema.setdefault("properties", {})
    properties.setdefault("conditions", CONDITION_LIST)
    properties.setdefault("observedGeneration", {"type": "integer", "format": "int64"})
    schema.pop("required", None)
    return schema


def description_of(cls: type) -> JSONObject:
    """Return a class's own docstring as the keyword ``description``, or nothing if it has none."""
    text = vars(cls).get("__doc__")
    return {"description": cleandoc(text)} if text else {}


def _schema(kind: inspect.Type) -> JSONObject:
    match kind:
        case inspect.Metadata():
            builtin = (kind.extra or {}).get(OPENAPI_NAME)
            plain = builtin_schema(builtin) if builtin else _schema(kind.type)
            return {**plain, **_described(kind.extra_json_schema or {})}
        case inspect.StrType():
            return {"type": "string", **_limits(kind)}
        case inspect.IntType():
            return {"type": "integer", "format": "int64", **_limits(kind)}
        case inspect.FloatType():
            return {"type": "number", **_limits(kind)}
        case inspect.LiteralType():
            return _enum(list(kind.values))
        case inspect.EnumType():
            return _enum([member.value for member in kind.cls])
        case inspect.ListType() | inspect.SetType() | inspect.VarTupleType():
            return _list(kind)
        case inspect.DictType():
            return {"type": "object", "additionalProperties": _schema(kind.value_type)}
        case inspect.StructType():
            return _struct(kind)
        case inspect.UnionType():
            return _union(kind)
        case inspect.AnyType():
            return {"x-kubernetes-preserve-unknown-fields": True}
    if scalar := _SCALARS.get(type(kind)):
        return dict(scalar)
    raise TypeError(f"{kind} has no structural schema: use str, int, float, bool, Literal, list, dict or a Struct")


def _described(extra: JSONObject) -> JSONObject:
    """Extract the schema keywords from ``Meta(description=…, extra_json_schema=…)``."""
    return {key: value for key, value in extra.items() if key not in {"title", "examples"}}


def _limits(kind: Any) -> JSONObject:
    found: JSONObject = {}
    for name, keyword in _LIMITS.items():
        value = getattr(kind, name, None)
        if value is not None:
            found[keyword] = value
            if name in {"gt", "lt"}:
                found["exclusiveMinimum" if name == "gt" else "exclusiveMaximum"] = True
    return found


def _enum(values: list[Any]) -> JSONObject:
    return {"type": "integer" if isinstance(values[0], int) else "string", "enum": values}


def _list(kind: inspect.ListType | inspect.SetType | inspect.VarTupleType) -> JSONObject:
    schema: JSONObject = {"type": "array", "items": _schema(kind.item_type)}
    if kind.min_length is not None:
        schema["minItems"] = kind.min_length
    if kind.max_length is not None:
        schema["maxItems"] = kind.max_length
    if isinstance(kind, inspect.SetType):
        schema["x-kubernetes-list-type"] = "set"
    return schema


def _struct(kind: inspect.StructType) -> JSONObject:
    properties: JSONObject = {}
    for field in kind.fields:
        try:
            schema = _schema(field.type)
        except TypeError as error:
            raise TypeError(f"{kind.cls.__name__}.{field.name}: {error}") from None
        if field.default not in (msgspec.NODEFAULT, None):
            # The server fills defaults in, so that every reader of the object sees them.
            schema["default"] = msgspec.to_builtins(field.default)
        properties[field.encode_name] = schema
    result: JSONObject = {**description_of(kind.cls), "type": "object", "properties": properties}
    if required := [field.encode_name for field in kind.fields if field.required]:
        result["required"] = required
    return result


def _union(kind: inspect.UnionType) -> JSONObject:
    members = [member for member in kind.types if not isinstance(member, inspect.NoneType)]
    if {type(member) for member in members} == {inspect.IntType, inspect.StrType}:
        return {"x-kubernetes-int-or-string": True}
    if len(members) != 1:
        raise TypeError(f"{kind} has no structural schema: of a union only X | None and int | str can be said")
    schema = _schema(members[0])
    return {**schema, "nullable": True} if len(members) < len(kind.types) and schema.get("type") != "object" else schema
