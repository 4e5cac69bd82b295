"""The editors: functions that change telemetry."""

from typing import Final

from opentelemetry.proto.common.v1.common_pb2 import KeyValueList

from sextant._systems.collector.ottl.context import Context, Expression, Getter, Setter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.signature import (
    ANY,
    BOOL,
    INT,
    LIST,
    MAP,
    MAP_TARGET,
    PATTERN,
    STRING,
    TARGET,
    Environment,
    Functions,
    at_least,
    declare_builder,
    list_of,
    one_of,
    optional,
)
from sextant._systems.collector.ottl.values import (
    Identifier,
    Map,
    Slice,
    Time,
    Value,
    get_value,
    is_message_list,
    set_value,
    to_text,
    type_name,
)

EDITORS: Final[Functions] = {}


@declare_builder(EDITORS, "set", ("target", TARGET), ("value", ANY))
def build_set(_: Environment, target: Expression, value: Expression) -> Getter:
    """Build OTTL's ``set`` editor. Setting nil empties an attribute, map or list, and is an error for other fields."""
    change, get = setter(target), value.get
    return lambda context: change(context, get(context))


@declare_builder(EDITORS, "clear", ("target", TARGET))
def build_clear(_: Environment, target: Expression) -> Getter:
    change = setter(target)
    return lambda context: change(context, _zero(target.get(context)))


def _zero(value: Value) -> Value:
    match value:
        case Identifier():
            return Identifier(value.kind, bytes(len(value.value)))
        case Time():
            return Time(0)
        case Slice():
            return []
        case _:
            return None if is_message_list(value) else type(value)()


def setter(target: Expression) -> Setter:
    if target.set is None:
        raise EvalError("must be a path that can be changed")
    return target.set


@declare_builder(EDITORS, "delete_key", ("target", MAP_TARGET), ("key", STRING))
def build_delete_key(_: Environment, target: Expression, key: Expression) -> Getter:
    get_map, get_key = target.get, key.get
    return lambda context: get_map(context).remove(get_key(context))


@declare_builder(EDITORS, "delete_matching_keys", ("target", MAP_TARGET), ("pattern", PATTERN))
def build_delete_matching_keys(_: Environment, target: Expression, pattern: Expression) -> Getter:
    def run(context: Context) -> None:
        matches = pattern.get(context).search
        target.get(context).keep_if(lambda pair: not matches(pair.key))

    return run


@declare_builder(EDITORS, "keep_matching_keys", ("target", MAP_TARGET), ("pattern", PATTERN))
def build_keep_matching_keys(_: Environment, target: Expression, pattern: Expression) -> Getter:
    def run(context: Context) -> None:
        matches = pattern.get(context).search
        target.get(context).keep_if(lambda pair: matches(pair.key))

    return run


@declare_builder(EDITORS, "keep_keys", ("target", MAP_TARGET), ("keys", list_of(STRING)))
def build_keep_keys(_: Environment, target: Expression, keys: Expression) -> Getter:
    def run(context: Context) -> None:
        kept = set(keys.get(context))
        target.get(context).keep_if(lambda pair: pair.key in kept)

    return run


_LIMIT: Final = at_least(0, "invalid limit for limit function, {} cannot be negative")


@declare_builder(EDITORS, "limit", ("target", MAP_TARGET), ("limit", _LIMIT), ("priority_keys", list_of(STRING)))
def build_limit(_: Environment, target: Expression, limit: Expression, priority_keys: Expression) -> Getter:
    """Build OTTL's ``limit`` editor, which cuts a map down to ``limit`` entries.

    It keeps ``priority_keys``, and then the earliest other entries.
    """
    if limit.is_constant and priority_keys.is_constant:
        _check_limit(limit.constant, priority_keys.constant)

    def run(context: Context) -> None:
        maximum, kept = limit.get(context), priority_keys.get(context)
        _check_limit(maximum, kept)
        attributes = target.get(context)
        if len(attributes) <= maximum:
            return
        room = maximum - sum(attributes.find(key) is not None for key in kept)
        others = [pair.key for pair in attributes if pair.key not in kept][:room]
        allowed = {*kept, *others}
        attributes.keep_if(lambda pair: pair.key in allowed)

    return run


def _check_limit(limit: int, priority_keys: list[str]) -> None:
    if limit < len(priority_keys):
        count = f"{limit} cannot be less than number of priority attributes {len(priority_keys)}"
        raise EvalError(f"invalid limit for limit function, {count}")


@declare_builder(
    EDITORS,
    "merge_maps",
    ("target", MAP_TARGET),
    ("source", MAP),
    ("strategy", one_of("value for strategy", "insert", "update", "upsert")),
)
def build_merge_maps(_: Environment, target: Expression, source: Expression, strategy: Expression) -> Getter:
    def run(context: Context) -> None:
        how, into = strategy.get(context), target.get(context)
        known = {pair.key: pair.value for pair in reversed(into.pairs)}
        # The source may enclose the target, and protobuf crashes when it copies a message into itself.
        for pair in KeyValueList(values=source.get(context).pairs).values:
            if pair.key not in known and how != "update":
                known[pair.key] = into.pairs.add(key=pair.key, value=pair.value).value
            elif pair.key in known and how != "insert":
                known[pair.key].CopyFrom(pair.value)

    return run


@declare_builder(EDITORS, "stringify_all", ("target", MAP_TARGET))
def build_stringify_all(_: Environment, target: Expression) -> Getter:
    def run(context: Context) -> None:
        for pair in target.get(context):
            if pair.value.WhichOneof("value") != "string_value":
                set_value(pair.value, to_text(get_value(pair.value)))

    return run


_SIZE: Final = at_least(0, "invalid limit for truncate_all function, {} cannot be negative")


@declare_builder(
    EDITORS,
    "truncate_all",
    ("target", MAP_TARGET),
    ("limit", _SIZE),
    ("utf8_safe", BOOL, True),
    ("truncation_marker", STRING, ""),
)
def build_truncate_all(
    _: Environment, target: Expression, limit: Expression, utf8_safe: Expression, truncation_marker: Expression
) -> Getter:
    """Build OTTL's ``truncate_all`` editor, which cuts a map's strings to ``limit`` bytes at a character boundary.

    ``utf8_safe`` is ignored, since OTLP strings must be valid UTF-8.
    """

    def run(context: Context) -> None:
        maximum, marker = limit.get(context), truncation_marker.get(context)
        utf8_safe.get(context)
        room = maximum - len(marker.encode())
        if room < 0:
            raise EvalError(f"truncation_marker is longer than the limit {maximum}")
        for pair in target.get(context):
            text = pair.value.string_value
            if len(text) > maximum or (not text.isascii() and len(text.encode()) > maximum):
                pair.value.string_value = text.encode()[:room].decode(errors="ignore") + marker

    return run


@declare_builder(EDITORS, "append", ("target", TARGET), ("value", ANY, ...), ("values", optional(LIST), None))
def build_append(_: Environment, target: Expression, value: Expression, values: Expression) -> Getter:
    """Build OTTL's ``append`` editor, which appends ``value`` or ``values`` to the list ``target``.

    A scalar target becomes the list's first element, and a missing one is created.
    """
    if value.constant is ... and values.constant is None:
        raise EvalError("at least one of the optional arguments ('value' or 'values') must be provided")
    change = setter(target)

    def run(context: Context) -> None:
        found = target.get(context)
        elements = _elements(found)
        one = value.get(context)
        change(context, elements + ([] if one is ... else [one]) + (values.get(context) or []))

    return run


def _elements(value: Value) -> list[Value]:
    match value:
        case None:
            return []
        case Slice():
            return [get_value(item) for item in value]
        case list():
            return list(value)
        case Map() | dict():
            raise EvalError(f'unsupported type of target field: "{type_name(value)}"')
        case _:
            return [value]


@declare_builder(EDITORS, "delete_index", ("target", TARGET), ("start_index", INT), ("end_index", optional(INT), None))
def build_delete_index(_: Environment, target: Expression, start_index: Expression, end_index: Expression) -> Getter:
    def run(context: Context) -> None:
        found = target.get(context)
        if not isinstance(found, Slice):
            raise EvalError(f"expected pcommon.Slice but got {type_name(found)}")
        start, end = start_index.get(context), end_index.get(context)
        end = start + 1 if end is None else end
        if not 0 <= start <= end <= len(found):
            raise EvalError(f"deletion range [{start}:{end}] out of bounds for a slice of length {len(found)}")
        del found.values[start:end]

    return run


_DEPTH: Final = at_least(1, "invalid depth '{}' for flatten function, must be greater than 0")


@declare_builder(
    EDITORS,
    "flatten",
    ("target", MAP_TARGET),
    ("prefix", STRING, ""),
    ("depth", optional(_DEPTH), None),
    ("resolve_conflicts", BOOL, False),
)
def build_flatten(
    _: Environment, target: Expression, prefix: Expression, depth: Expression, resolve_conflicts: Expression
) -> Getter:
    def run(context: Context) -> None:
        found = target.get(context)
        limit = depth.get(context)
        flat = _Flat(limit if limit is not None else len(found) + 1_000, is_resolving=resolve_conflicts.get(context))
        before = prefix.get(context)
        flat.add_map(f"{before}." if before else "", found, 0)
        found.replace(list(flat.result))

    return run


class _Flat:
    """Collects the leaves of a nested map under their flattened path names."""

    def __init__(self, depth: int, *, is_resolving: bool) -> None:
        self.result = Map()
        self._depth = depth
        self._is_resolving = is_resolving
        self._places: dict[str, Value] = {}
        self._counts: dict[str, int] = {}

    def add_map(self, prefix: str, source: Map, depth: int) -> None:
        for pair in source:
            self._add(prefix + pair.key, pair.value, depth)

    def _add(self, name: str, value: Value, depth: int) -> None:
        kind = value.WhichOneof("value")
        if kind == "kvlist_value" and depth < self._depth:
            self.add_map(f"{name}.", Map(value.kvlist_value.values), depth + 1)
        elif kind == "array_value" and depth < self._depth:
            for index, item in enumerate(value.array_value.values):
                opens = item.WhichOneof("value") in {"kvlist_value", "array_value"} and depth + 1 < self._depth
                self._add(name if self._is_resolving and not opens else f"{name}.{index}", item, depth + 1)
        else:
            self._put(name, value)

    def _put(self, name: str, value: Value) -> None:
        if self._is_resolving and name in self._places:
            number = self._counts.get(name, 0)
            self._counts[name] = number + 1
            name = f"{name}.{number}"
        if name not in self._places:
            self._places[name] = self.result.pairs.add(key=name).value
        self._places[name].CopyFrom(value)
