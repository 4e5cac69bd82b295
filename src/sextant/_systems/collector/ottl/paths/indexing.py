"""OTTL indexing of maps and lists, with constant or computed keys."""

from collections.abc import Callable, Sequence
from typing import Any

from opentelemetry.proto.common.v1.common_pb2 import AnyValue

from sextant._systems.collector.ottl.context import Context, Expression, Getter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.values import Map, Slice, Value, get_value, raw, set_value, type_name

MAX_ADDED_ELEMENTS = 10_000
_TYPES = {
    None: "Empty",
    "string_value": "Str",
    "bool_value": "Bool",
    "int_value": "Int",
    "double_value": "Double",
    "bytes_value": "Bytes",
}


def indexed_map(pairs_of: Callable[[Context], Any], keys: Sequence[Expression]) -> Expression:
    """Return the OTTL expression that indexes an attribute map by ``keys``, as in ``attributes["a"][0]``.

    ``pairs_of`` gets the attribute list from a context. Map keys must be strings.
    """
    first, rest = keys[0], keys[1:]
    if not rest and isinstance(first.constant, str):
        return _one_key(pairs_of, first.constant)

    def get(context: Context) -> Value:
        found = Map(pairs_of(context)).find(key_name(first, context))
        return None if found is None else get_inner(found, rest, context)

    def set_(context: Context, value: Value) -> None:
        entry = Map(pairs_of(context)).entry(key_name(first, context))
        set_value(entry_for(entry, rest, context), value)

    return Expression(get, set_)


def _one_key(pairs_of: Callable[[Context], Any], key: str) -> Expression:
    def get(context: Context) -> Value:
        for pair in pairs_of(context):
            if pair.key == key:
                return get_value(pair.value)
        return None

    return Expression(get, lambda context, value: Map(pairs_of(context)).put(key, value))


def indexed_value(value_of: Callable[[Context], AnyValue], keys: Sequence[Expression]) -> Expression:
    """Return the OTTL expression that indexes a map or list value, such as a log body, by ``keys``.

    ``value_of`` gets that ``AnyValue`` from a context.
    """

    def get(context: Context) -> Value:
        value = value_of(context)
        if value.WhichOneof("value") not in {"kvlist_value", "array_value"}:
            raise EvalError("log bodies of type " + _type(value) + " cannot be indexed")
        return get_inner(value, keys, context)

    def set_(context: Context, value: Value) -> None:
        target = value_of(context)
        if target.WhichOneof("value") not in {"kvlist_value", "array_value"}:
            raise EvalError("log bodies of type " + _type(target) + " cannot be indexed")
        set_value(entry_for(target, keys, context), value)

    return Expression(get, set_)


def indexed_result(get_whole: Getter, keys: Sequence[Expression]) -> Getter:
    """Return the getter that indexes a function's result or a lambda parameter by ``keys``."""

    def get(context: Context) -> Value:
        value = get_whole(context)
        for key in keys:
            value = _element(value, key.get(context))
        return value

    return get


def _element(value: Value, key: Value) -> Value:
    if isinstance(key, str):
        if isinstance(value, Map):
            found = value.find(key)
            if found is not None:
                return get_value(found)
        elif not isinstance(value, dict):
            raise EvalError(f"type, {type_name(value)}, does not support string indexing")
        elif key in value:
            return value[key]
        raise EvalError("key not found in map")
    if type(key) is not int:
        raise EvalError(f"could not resolve key for map/slice, expecting 'int64' but got '{type_name(key)}'")
    if not isinstance(value, Slice | list | bytes):
        raise EvalError(f"type, {type_name(value)}, does not support int indexing")
    _check_bounds(key, len(value))
    return get_value(value.values[key]) if isinstance(value, Slice) else value[key]


def get_inner(value: AnyValue, keys: Sequence[Expression], context: Context) -> Value:
    """Return the value at ``keys`` within a map or list, or None if a map lacks its key."""
    for key in keys:
        kind = value.WhichOneof("value")
        if kind == "kvlist_value":
            found = Map(value.kvlist_value.values).find(key_name(key, context))
            if found is None:
                return None
            value = found
        elif kind == "array_value":
            index = _index(key, context)
            _check_bounds(index, len(value.array_value.values))
            value = value.array_value.values[index]
        else:
            raise EvalError(f"type {_type(value)} does not support string indexing")
    return get_value(value)


def entry_for(value: AnyValue, keys: Sequence[Expression], context: Context) -> AnyValue:
    """Return the value at ``keys``, creating missing maps and lists along the way."""
    for key in keys:
        kind = value.WhichOneof("value")
        if kind == "kvlist_value":
            value = Map(value.kvlist_value.values).entry(key_name(key, context))
        elif kind == "array_value":
            index = _index(key, context)
            _check_bounds(index, len(value.array_value.values))
            value = value.array_value.values[index]
        elif kind is None:
            value = _first_entry(value, key.get(context))
        else:
            raise EvalError(f"type {_type(value)} does not support string indexing")
    return value


def _first_entry(value: AnyValue, key: Value) -> AnyValue:
    if isinstance(key, str):
        return value.kvlist_value.values.add(key=key).value
    if type(key) is not int:
        raise EvalError("neither a string nor an int index was given, this is an error in the OTTL")
    if not 0 <= key < MAX_ADDED_ELEMENTS:
        raise EvalError(f"index {key} out of bounds")
    for _ in range(key):
        value.array_value.values.add()
    return value.array_value.values.add()


def _check_bounds(index: int, length: int) -> None:
    if not 0 <= index < length:
        raise EvalError(f"index {index} out of bounds")


def key_name(key: Expression, context: Context) -> str:
    """Evaluate the key of a map, which must be a string."""
    value = key.get(context)
    if isinstance(value, str):
        return value
    if key.is_constant and isinstance(value, int):
        raise EvalError("unable to resolve a string index in map: invalid key type")
    reason = f"could not resolve key for map/slice, expecting 'string' but got '{_shown_type(value)}'"
    raise EvalError(f"unable to resolve a string index in map: {reason}")


def _index(key: Expression, context: Context) -> int:
    value = key.get(context)
    if type(value) is int:
        return value
    if key.is_constant and isinstance(value, str):
        raise EvalError("unable to resolve an integer index in slice: invalid key type")
    reason = f"could not resolve key for map/slice, expecting 'int64' but got '{_shown_type(value)}'"
    raise EvalError(f"unable to resolve an integer index in slice: {reason}")


def _shown_type(value: Value) -> str:
    return "<nil>" if value is None else type_name(raw(value))


def _type(value: AnyValue) -> str:
    return _TYPES.get(value.WhichOneof("value"), "Map")
