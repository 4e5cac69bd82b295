"""The nodes that get and set OTTL paths in encoded messages."""

from collections.abc import Callable
from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant.telemetry.ottl.paths.indexing import entry_for, get_inner, indexed_value, key_name
from sextant.telemetry.ottl.values import Map, set_map, set_value, to_text
from sextant.telemetry.pdata.wire_writer import write_fixed64, write_int, write_string
from sextant.telemetry.wireplan.attributes import UNREAD, Attributes, Pair, attributes_of
from sextant.telemetry.wireplan.nodes import CACHE, Cursor, Node
from sextant.telemetry.wireplan.views import SPAN_PARENT_ID, View

# the types of scalar fields
TEXT: Final = 0
ENUM: Final = 1
FIXED64: Final = 2
FIXED32: Final = 3
BINARY: Final = 4

_LARGE: Final = 1024
"""An enclosing message of more bytes is decoded once, rather than searched or rewritten for each item in it."""


class Decoded(Node):
    """A path that OTTL's own getter and setter, the ``expression``, reach in the decoded message."""

    def __init__(self, role: i64, expression: Any) -> None:
        self.role = role
        self._expression = expression

    def _needs_decoded(self, cursor: Cursor, view: View) -> bool:
        return view.is_decoded or (self.role != cursor.role and view.end - view.start > _LARGE)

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
        self._within: i64 = tags[0]
        self._tag: i64 = tags[1]
        self._derive = derive

    def get(self, cursor: Cursor) -> object:
        view, kind, derive = cursor.view(self.role), self._kind, self._derive
        if self._needs_decoded(cursor, view):
            return super().get(cursor)
        if self._within:
            view = view.inner(self._within)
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

    def set(self, cursor: Cursor, value: object) -> None:
        out, view = BytesWriter(), cursor.view(self.role)
        if self._derive is None and not self._within and not self._needs_decoded(cursor, view):
            self._write(out, value)
        if len(out):
            view.replace_field(self._tag, out.getvalue())
        else:
            super().set(cursor, value)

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
        return len(cursor.attributes(self._role).pairs)


def _constant_names(keys: list[Any]) -> list[str] | None:
    names = [key.constant for key in keys if isinstance(key.constant, str)]
    return names if len(names) == len(keys) else None


def _nested_scalar(pair: Pair, names: list[str] | None) -> object:
    """Return the scalar at ``names`` in encoded maps, None for a missing key, and ``UNREAD`` for anything else."""
    if names is None:
        return UNREAD
    for name in names:
        inner: Attributes | None = pair.inner()
        if inner is None:
            return UNREAD
        found = inner.find(name)
        if found is None:
            return None
        pair = found
    value = pair.get()
    return value if pair.message is None else UNREAD


@final
class Keyed(Node):
    """An attribute map or the cache, indexed by the expressions ``keys``."""

    def __init__(self, role: i64, keys: list[Any]) -> None:
        self.role = role
        self._first = keys[0]
        self._name: str | None = self._first.constant if isinstance(self._first.constant, str) else None
        self._encoded_name = b"" if self._name is None else self._name.encode("utf-8", "replace")
        self._rest = keys[1:]
        self._names = _constant_names(self._rest)

    def _key(self, cursor: Any) -> str:
        return key_name(self._first, cursor) if self._name is None else self._name

    def get(self, cursor: Cursor) -> object:
        if self._name is None or self.role == CACHE or self._rest:
            pair = cursor.attributes(self.role).find(self._key(cursor))
        else:
            pair = cursor.view(self.role).lookup(self._name, self._encoded_name)
        if pair is None:
            return None
        if not self._rest:
            return pair.get()
        value = _nested_scalar(pair, self._names)
        context: Any = cursor
        return get_inner(pair.decoded(), self._rest, context) if value is UNREAD else value

    def set(self, cursor: Cursor, value: object) -> None:
        pair = cursor.attributes(self.role).entry(self._key(cursor))
        if self._rest:
            context: Any = cursor
            set_value(entry_for(pair.decoded(), self._rest, context), value)
        else:
            pair.set(value)


@final
class Present(Node):
    """An attribute's value in a tuple, or None if the key is missing, which ``Keyed`` cannot tell from nil."""

    def __init__(self, role: i64, key: str) -> None:
        self._role = role
        self._key = key

    def get(self, cursor: Cursor) -> object:
        pair = cursor.attributes(self._role).find(self._key)
        return None if pair is None else (pair.get(),)


@final
class Body(Node):
    """``log.body``."""

    def get(self, cursor: Cursor) -> object:
        return cursor.item.body().get()

    def set(self, cursor: Cursor, value: object) -> None:
        cursor.item.body().set(value)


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

    def get(self, cursor: Cursor) -> object:
        value = _nested_scalar(cursor.item.body(), self._names)
        return self._expression.get(cursor) if value is UNREAD else value

    def set(self, cursor: Cursor, value: object) -> None:
        self._expression.set(cursor, value)
