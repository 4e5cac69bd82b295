"""The nodes that get and set OTTL paths in encoded messages."""

from collections.abc import Callable
from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._systems.collector.ottl.paths.indexing import entry_for, get_inner, indexed_value, key_name
from sextant._systems.collector.ottl.values import Duration, Map, Time, set_map, set_value, to_text
from sextant._systems.collector.pdata.wire_reader import Key, key_of
from sextant._systems.collector.pdata.wire_writer import write_bytes, write_fixed64, write_int, write_string
from sextant._systems.collector.wireplan.attributes import Pair, attributes_of, empty_pair
from sextant._systems.collector.wireplan.nodes import CACHE, INNER, Cursor, Node, Predicate
from sextant._systems.collector.wireplan.views import SPAN_PARENT_ID, View

# the types of scalar fields
TEXT: Final = 0
ENUM: Final = 1
FIXED64: Final = 2
FIXED32: Final = 3
BINARY: Final = 4

NIL: Final = empty_pair()
"""Stands for a missing value. It is never set."""
_MAX_SCANNED_BYTES: Final = 1024
"""An enclosing message of more bytes is decoded once, rather than searched or rewritten for each item in it."""


class Decoded(Node):
    """A path that OTTL's own getter and setter, the ``expression``, reach in the decoded message."""

    def __init__(self, role: i64, expression: Any) -> None:
        self.role = role
        self._expression = expression

    def _needs_decoded(self, cursor: Cursor, view: View) -> bool:
        return view.is_decoded or (self.role != cursor.role and view.end - view.start > _MAX_SCANNED_BYTES)

    def get(self, cursor: Cursor) -> object:
        return self._expression.get(cursor)

    def set(self, cursor: Cursor, value: object) -> None:
        self._expression.set(cursor, value)
        cursor.view(self.role).mark_decoded()


@final
class Scalar(Decoded):
    """A scalar field, which is in the message field ``within`` unless that is 0.

    ``derive`` makes the path's value from the field's. Plain values are set in place, all others by the decoded path.
    """

    def __init__(
        self, role: i64, expression: Any, kind: i64, tags: tuple[int, int], derive: Callable[[Any], object] | None
    ) -> None:
        super().__init__(role, expression)
        self._kind = kind
        self._parent_tag: i64 = tags[0]
        self._tag: i64 = tags[1]
        self._derive = derive
        self.is_time = derive is Time
        self.is_text = kind == TEXT

    def is_invariant(self) -> bool:
        return self.role != INNER

    def _reads_encoded(self, cursor: Cursor, view: View) -> bool:
        if view.is_decoded:
            return False
        return (view.is_enclosing() and not self._parent_tag) or not self._needs_decoded(cursor, view)

    def get(self, cursor: Cursor) -> object:
        view, kind, derive = cursor.view(self.role), self._kind, self._derive
        if not self._reads_encoded(cursor, view):
            return super().get(cursor)
        if self._parent_tag:
            view = view.inner(self._parent_tag)
        value: object
        if kind == TEXT:
            value = view.text(self._tag)
        elif kind == ENUM:
            value = view.enum(self._tag)
        elif kind == FIXED64:
            value = view.fixed64(self._tag)
        elif kind == FIXED32:
            value = view.fixed32(self._tag)
        else:
            value = view.binary(self._tag)
        return value if derive is None else derive(value)

    def nanoseconds(self, cursor: Cursor) -> int:
        """Return the value of a path that ``is_time`` as a number."""
        view = cursor.view(self.role)
        if self._reads_encoded(cursor, view):
            return view.fixed64(self._tag)
        number: int = self._expression.get(cursor).nanoseconds
        return number

    def set(self, cursor: Cursor, value: object) -> None:
        out, view = BytesWriter(), cursor.view(self.role)
        if not self._needs_decoded(cursor, view):
            if self._derive is None:
                self._write(out, value)
            elif self.is_time and isinstance(value, Time):
                self._write(out, value.nanoseconds)
        if not len(out):
            super().set(cursor, value)
        elif self._parent_tag:
            parent, parent_field = view.inner(self._parent_tag), BytesWriter()
            parent.replace_field(self._tag, out.getvalue())
            write_bytes(parent_field, self._parent_tag, parent.data)
            view.replace_field(self._parent_tag, parent_field.getvalue())
        else:
            view.replace_field(self._tag, out.getvalue())

    def _write(self, out: BytesWriter, value: object) -> None:
        if isinstance(value, str):
            if self._kind == TEXT:
                write_string(out, self._tag, value)
        elif not isinstance(value, bool) and isinstance(value, int):
            if self._kind == ENUM and 0 <= value < 1 << 31:
                write_int(out, self._tag, value)
            elif self._kind == FIXED64 and 0 <= value < 1 << 62:
                write_fixed64(out, self._tag, value)


@final
class Elapsed(Node):
    """The difference of two times: a ``Duration`` or, with ``is_number``, its nanoseconds."""

    def __init__(self, end: Scalar, start: Scalar, is_number: bool = False) -> None:
        self.end = end
        self.start = start
        self._is_number = is_number

    def get(self, cursor: Cursor) -> object:
        nanoseconds = self.end.nanoseconds(cursor) - self.start.nanoseconds(cursor)
        return nanoseconds if self._is_number else Duration(nanoseconds)


@final
class MetricType(Decoded):
    """``metric.type``, by the tag of the metric's data."""

    def __init__(self, role: i64, expression: Any, types: dict[int, int]) -> None:
        super().__init__(role, expression)
        self._types = types

    def get(self, cursor: Cursor) -> object:
        return self._types[cursor.item.head_tag] if cursor.item.has_data() else 0


@final
class IsRootSpan(Decoded):
    """``IsRootSpan``."""

    def get(self, cursor: Cursor) -> object:
        if self._needs_decoded(cursor, cursor.item):
            return super().get(cursor)
        return not cursor.item.binary(SPAN_PARENT_ID).strip(b"\x00")


@final
class WholeMap(Node):
    """An attribute map or the cache. Its value is a decoded copy, so editors use ``Cursor.attributes`` instead."""

    def __init__(self, role: i64) -> None:
        self.role = role

    def get(self, cursor: Cursor) -> object:
        return cursor.attributes(self.role).to_map()

    def set(self, cursor: Cursor, value: object) -> None:
        if not isinstance(value, dict):
            decoded = Map()
            set_map(decoded, value)
            value = decoded
        cursor.attributes(self.role).replace(attributes_of(value))


@final
class MapLength(Node):
    """``Len`` of an attribute map."""

    def __init__(self, role: i64) -> None:
        self._role = role

    def get(self, cursor: Cursor) -> object:
        return cursor.attributes(self._role).count()


def _constant_names(keys: list[Any]) -> list[Key] | None:
    names = [key_of(key.constant) for key in keys if isinstance(key.constant, str)]
    return names if len(names) == len(keys) else None


def _nested_source(pair: Pair, names: list[Key] | None) -> Pair | None:
    """Return the pair at ``names``, ``NIL`` for a missing key, or None unless only encoded maps lead there."""
    if names is None:
        return None
    for name in names:
        inner = pair.opened()
        if inner is None:
            return None
        entry = inner.find(name)
        if entry is None:
            return NIL
        pair = entry
    return pair


def _nested_target(pair: Pair, names: list[Key]) -> Pair | None:
    """Return the pair at ``names``, adding what is missing, or None unless only encoded maps lead there."""
    for name in names:
        inner = pair.editable()
        if inner is None:
            return None
        pair = inner.entry(name)
    return pair


class Value(Node):
    """A path to one attribute, or to a log record's body."""

    def find(self, cursor: Cursor) -> Pair | None:
        """Return the value's pair for reading, or None if it is missing. A map or a list can be edited too."""
        raise NotImplementedError

    def entry(self, cursor: Cursor) -> Pair:
        """Return the value's pair, adding it if it is missing."""
        raise NotImplementedError

    def get(self, cursor: Cursor) -> object:
        pair = self.find(cursor)
        return None if pair is None else pair.get()

    def set(self, cursor: Cursor, value: object) -> None:
        self.entry(cursor).set(value)

    def is_nil(self, cursor: Cursor) -> bool:
        pair = self.find(cursor)
        return pair is None or pair.is_nil()

    def source_pair(self, cursor: Cursor) -> Pair | None:
        pair = self.find(cursor)
        return NIL if pair is None else pair

    def target_pair(self, cursor: Cursor) -> Pair | None:
        return self.entry(cursor)


@final
class Attribute(Value):
    """An attribute map or the cache, indexed by the expression ``key``."""

    def __init__(self, role: i64, key: Any) -> None:
        self.role = role
        self._expression = key
        self._constant = key_of(key.constant) if isinstance(key.constant, str) else None

    def has_constant_key(self) -> bool:
        return self._constant is not None

    def _key(self, cursor: Any) -> Key:
        return key_of(key_name(self._expression, cursor)) if self._constant is None else self._constant

    def find(self, cursor: Cursor) -> Pair | None:
        if self._constant is None or self.role == CACHE:
            return cursor.attributes(self.role).find(self._key(cursor))
        return cursor.view(self.role).lookup(self._constant)

    def entry(self, cursor: Cursor) -> Pair:
        return cursor.attributes(self.role).entry(self._key(cursor))


@final
class Nested(Node):
    """An attribute, indexed by the expressions ``keys``."""

    def __init__(self, outer: Attribute, keys: list[Any]) -> None:
        self.role = outer.role
        self._outer = outer
        self._keys = keys
        self._names = _constant_names(keys)

    def source_pair(self, cursor: Cursor) -> Pair | None:
        outer = self._outer.find(cursor)
        return NIL if outer is None else _nested_source(outer, self._names)

    def target_pair(self, cursor: Cursor) -> Pair | None:
        if self._names is None or not self._outer.has_constant_key():
            return None
        return _nested_target(self._outer.entry(cursor), self._names)

    def get(self, cursor: Cursor) -> object:
        outer = self._outer.find(cursor)
        if outer is None:
            return None
        pair = _nested_source(outer, self._names)
        context: Any = cursor
        return pair.get() if pair is not None and pair.is_scalar() else get_inner(outer.decoded(), self._keys, context)

    def set(self, cursor: Cursor, value: object) -> None:
        pair = self.target_pair(cursor)
        context: Any = cursor
        if pair is None:
            set_value(entry_for(self._outer.entry(cursor).decoded(), self._keys, context), value)
        else:
            pair.set(value)


@final
class Present(Node):
    """An attribute's value in a tuple, or None if the key is missing, which ``Attribute`` cannot tell from nil."""

    def __init__(self, role: i64, key: str) -> None:
        self._role = role
        self._key = key_of(key)

    def get(self, cursor: Cursor) -> object:
        pair = cursor.view(self._role).lookup(self._key)
        return None if pair is None else (pair.get(),)


@final
class HasType(Predicate):
    """``IsMap`` or else ``IsString`` of a value, which stays encoded."""

    def __init__(self, value: Value, is_map: bool) -> None:
        self._value = value
        self._is_map = is_map

    def test(self, cursor: Cursor) -> bool:
        pair = self._value.find(cursor)
        return pair is not None and (pair.is_map() if self._is_map else pair.is_text())


@final
class Body(Value):
    """``log.body``."""

    def find(self, cursor: Cursor) -> Pair | None:
        return cursor.item.body()

    def entry(self, cursor: Cursor) -> Pair:
        return cursor.item.body()


@final
class BodyText(Node):
    """``log.body.string``. ``check`` refuses to set anything but a string."""

    def __init__(self, check: Callable[[Any], object]) -> None:
        self._check = check

    def get(self, cursor: Cursor) -> object:
        value = cursor.item.body().get()
        return value if isinstance(value, str) else to_text(value)

    def set(self, cursor: Cursor, value: object) -> None:
        check = self._check
        check(value)
        assert isinstance(value, str)
        value.encode()  # unlike ``log.body``, this path refuses a lone surrogate
        cursor.item.body().set(value)


def _decoded_body(cursor: Any) -> Any:
    return cursor.item.body().decoded()


@final
class KeyedBody(Node):
    """``log.body``, indexed by the expressions ``keys``."""

    def __init__(self, keys: list[Any]) -> None:
        self._names = _constant_names(keys)
        self._expression: Any = indexed_value(_decoded_body, keys)

    def source_pair(self, cursor: Cursor) -> Pair | None:
        return _nested_source(cursor.item.body(), self._names)

    def target_pair(self, cursor: Cursor) -> Pair | None:
        body = cursor.item.body()
        return None if self._names is None or body.opened() is None else _nested_target(body, self._names)

    def get(self, cursor: Cursor) -> object:
        pair = self.source_pair(cursor)
        return pair.get() if pair is not None and pair.is_scalar() else self._expression.get(cursor)

    def set(self, cursor: Cursor, value: object) -> None:
        pair = self.target_pair(cursor)
        if pair is None:
            self._expression.set(cursor, value)
        else:
            pair.set(value)
