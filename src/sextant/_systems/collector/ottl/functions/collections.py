"""The converters of maps and lists, with and without lambdas."""

from collections.abc import Iterator
from typing import Final

from sextant._systems.collector.ottl.comparison import compare
from sextant._systems.collector.ottl.context import Context, Expression, Getter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.signature import (
    ANY,
    BOOL,
    LAMBDA,
    LIST,
    MAP,
    STRING,
    Environment,
    Functions,
    declare,
    declare_builder,
    list_of,
    one_of,
    optional,
)
from sextant._systems.collector.ottl.values import (
    Map,
    Slice,
    Value,
    get_value,
    is_message_list,
    raw,
    to_text,
    type_name,
)

COLLECTIONS: Final[Functions] = {}


@declare(COLLECTIONS, "Keys", ("target", MAP))
def keys(target: Map) -> list[Value]:
    return [pair.key for pair in target]


@declare(COLLECTIONS, "Values", ("target", MAP))
def values(target: Map) -> list[Value]:
    return [raw(get_value(pair.value)) for pair in target]


@declare(COLLECTIONS, "Len", ("target", ANY))
def length(target: Value) -> int:
    if isinstance(target, str):
        return len(target) if target.isascii() else len(target.encode())
    if isinstance(target, Map | Slice | dict | list | bytes) or is_message_list(target):
        return len(target)
    raise EvalError(
        f"target arg must be of type string, []any, map[string]any, pcommon.Map, pcommon.Slice, or pcommon.Value (of "
        f"type String, Map, Slice), but got {type_name(target)}"
    )


@declare(COLLECTIONS, "Coalesce", ("values", LIST))
def coalesce(values: list[Value]) -> Value:
    return next((value for value in values if value is not None), None)


@declare(COLLECTIONS, "ContainsValue", ("target", LIST), ("item", ANY))
def contains_value(target: list[Value], item: Value) -> bool:
    return any(compare(value, "==", item) for value in target)


@declare(COLLECTIONS, "Index", ("target", ANY), ("value", ANY))
def index(target: Value, value: Value) -> int:
    if isinstance(target, str):
        if not isinstance(value, str):
            raise EvalError(
                f"invalid value type for Index function, value must be a string, but got {type_name(value)}"
            )
        place = target.find(value)
        return place if place < 0 or target.isascii() else len(target[:place].encode())
    return next((place for place, item in enumerate(LIST.convert(target)) if compare(item, "==", value)), -1)


_TYPE_ORDER: Final = {bool, int, float, str, type(None)}


@declare(COLLECTIONS, "Sort", ("target", ANY), ("order", one_of("order", "asc", "desc"), "asc"))
def sort(target: Value, order: str) -> Value:
    """OTTL's ``Sort``: sort numbers numerically and other values as strings.

    A list with unsortable elements is returned unchanged.
    """
    if not isinstance(target, Slice | list):
        raise EvalError(f"sort with unsupported type: '{type_name(target)}'. Target is not a list")
    items = LIST.convert(target)
    if not {type(item) for item in items} <= _TYPE_ORDER:
        return items
    is_numeric = all(type(item) in {int, float} for item in items)
    return sorted(items, key=(lambda item: item) if is_numeric else to_text, reverse=order == "desc")


_PATH: Final = optional(list_of(STRING))


@declare(COLLECTIONS, "SliceToMap", ("target", LIST), ("key_path", _PATH, None), ("value_path", _PATH, None))
def slice_to_map(target: list[Value], key_path: list[str] | None, value_path: list[str] | None) -> dict[str, Value]:
    result: dict[str, Value] = {}
    for place, item in enumerate(map(raw, target)):
        key: Value = str(place)
        if key_path is not None:
            try:
                key = _inner(item, key_path)
            except EvalError as error:
                raise EvalError(f"could not extract key from element {place}: {error}") from error
            if not isinstance(key, str):
                raise EvalError(f"element {place}: extracted key attribute is not of type string")
        result[key] = item if value_path is None else _inner(item, value_path)
    return result


def _inner(item: Value, path: list[str]) -> Value:
    if not path:
        raise EvalError("must provide at least one path item")
    for name in path:
        if not isinstance(item, dict) or name not in item:
            raise EvalError(f"provided object does not contain the path [{' '.join(path)}]")
        item = item[name]
    return item


@declare(
    COLLECTIONS,
    "ToKeyValueString",
    ("target", MAP),
    ("delimiter", STRING, "="),
    ("pair_delimiter", STRING, " "),
    ("sort_output", BOOL, False),
)
def to_key_value_string(target: Map, delimiter: str, pair_delimiter: str, sort_output: bool) -> str:
    if not delimiter or not pair_delimiter:
        raise EvalError(f"{'pair ' if delimiter else ''}delimiter cannot be set to an empty string")
    if delimiter == pair_delimiter:
        raise EvalError(f'pair delimiter "{pair_delimiter}" cannot be equal to delimiter "{delimiter}"')

    def quoted(text: str) -> str:
        text = text.replace('"', '\\"')
        return f'"{text}"' if delimiter in text or pair_delimiter in text else text

    pairs = sorted(target, key=lambda pair: pair.key) if sort_output else target
    return pair_delimiter.join(
        f"{quoted(pair.key)}{delimiter}{quoted(to_text(get_value(pair.value)))}" for pair in pairs
    )


# with lambdas


def _elements(source: Value) -> Iterator[tuple[Value, Value]]:
    """Iterate over a map's (key, value) pairs or a list's (index, value) pairs."""
    if isinstance(source, Map):
        return ((pair.key, get_value(pair.value)) for pair in source)
    if isinstance(source, dict):
        return iter(source.items())
    if isinstance(source, Slice | list):
        return iter(enumerate(LIST.convert(source)))
    raise EvalError(f"source must be a slice or map, but got {type_name(source)}")


def _true(value: Value) -> bool:
    if type(value) is not bool:
        raise EvalError(f"predicate must return a bool, but got {type_name(value)}")
    return value


_SOURCE: Final = ("source", ANY)
_PREDICATE: Final = ("predicate", LAMBDA)


@declare_builder(COLLECTIONS, "All", _SOURCE, _PREDICATE)
def build_all(_: Environment, source: Expression, predicate: Expression) -> Getter:
    test = predicate.constant
    test.check(2)
    return lambda context: all(_true(test(context, *element)) for element in _elements(source.get(context)))


@declare_builder(COLLECTIONS, "Any", _SOURCE, _PREDICATE)
def build_any(_: Environment, source: Expression, predicate: Expression) -> Getter:
    test = predicate.constant
    test.check(2)
    return lambda context: any(_true(test(context, *element)) for element in _elements(source.get(context)))


def _like(source: Value, elements: list[tuple[Value, Value]]) -> Value:
    return dict(elements) if isinstance(source, Map | dict) else [value for _, value in elements]


@declare_builder(COLLECTIONS, "Filter", _SOURCE, _PREDICATE)
def build_filter(_: Environment, source: Expression, predicate: Expression) -> Getter:
    test = predicate.constant
    test.check(2)

    def run(context: Context) -> Value:
        found = source.get(context)
        return _like(found, [element for element in _elements(found) if _true(test(context, *element))])

    return run


@declare_builder(COLLECTIONS, "Find", _SOURCE, _PREDICATE, ("mapper", optional(LAMBDA), None))
def build_find(_: Environment, source: Expression, predicate: Expression, mapper: Expression) -> Getter:
    test, convert = predicate.constant, mapper.constant
    test.check(2)
    if convert is not None:
        convert.check(2)

    def run(context: Context) -> Value:
        for element in _elements(source.get(context)):
            if _true(test(context, *element)):
                return element[1] if convert is None else convert(context, *element)
        return None

    return run


@declare_builder(COLLECTIONS, "MapEach", _SOURCE, ("mapper", LAMBDA))
def build_map_each(_: Environment, source: Expression, mapper: Expression) -> Getter:
    convert = mapper.constant
    convert.check(2)

    def run(context: Context) -> Value:
        found = source.get(context)
        return _like(found, [(key, convert(context, key, value)) for key, value in _elements(found)])

    return run


@declare_builder(COLLECTIONS, "MapKeys", ("source", MAP), ("key_mapper", LAMBDA))
def build_map_keys(_: Environment, source: Expression, key_mapper: Expression) -> Getter:
    convert = key_mapper.constant
    convert.check(2)

    def run(context: Context) -> Value:
        elements = _elements(source.get(context))
        return {STRING.convert(convert(context, key, value)): value for key, value in elements}

    return run


@declare_builder(COLLECTIONS, "Reduce", _SOURCE, ("seed", ANY), ("accumulator", LAMBDA))
def build_reduce(_: Environment, source: Expression, seed: Expression, accumulator: Expression) -> Getter:
    combine = accumulator.constant
    combine.check(3)

    def run(context: Context) -> Value:
        total = seed.get(context)
        for key, value in _elements(source.get(context)):
            total = combine(context, total, key, value)
        return total

    return run


@declare_builder(COLLECTIONS, "When", ("condition", LAMBDA), ("true_value", ANY), ("false_value", ANY))
def build_when(_: Environment, condition: Expression, true_value: Expression, false_value: Expression) -> Getter:
    test = condition.constant
    test.check(0)
    return lambda context: (true_value if _true(test(context)) else false_value).get(context)
