"""Builders of OTTL path getters and setters for each type of OTLP field."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, Final

from sextant._systems.collector.ottl.context import Context, Expression
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.paths.indexing import indexed_map
from sextant._systems.collector.ottl.values import Identifier, Map, Time, Value, set_map, type_name

_UINT32: Final = (1 << 32) - 1
_UINT64: Final = (1 << 64) - 1


@dataclass(frozen=True, slots=True)
class Entry:
    """The accessors of one OTTL path segment: for its value, for indexing it by keys, and for its subfields."""

    whole: Expression | None = None
    by_keys: Callable[[Sequence[Expression]], Expression] | None = None
    fields: dict[str, Entry] = field(default_factory=dict)


def expect(value: Value, kind: type, name: str) -> None:
    """Raise ``EvalError`` unless ``value`` has the type ``kind``. ``name`` is the type's name in the message."""
    if type(value) is not kind:
        raise EvalError(f"expected {name} but got {type_name(value)}")


def text(owner: str, name: str) -> Entry:
    def set_(context: Context, value: Value) -> None:
        expect(value, str, "string")
        setattr(getattr(context, owner), name, value)

    return Entry(Expression(attrgetter(f"{owner}.{name}"), set_))


def boolean(owner: str, name: str) -> Entry:
    def set_(context: Context, value: Value) -> None:
        expect(value, bool, "bool")
        setattr(getattr(context, owner), name, value)

    return Entry(Expression(attrgetter(f"{owner}.{name}"), set_))


def number(owner: str, name: str, *, mask: int = _UINT32) -> Entry:
    """Return the OTTL getter and setter of the count or enum field ``name`` of the context's message ``owner``.

    The setter keeps only the bits in ``mask``, so that values overflow as in Go.
    """

    def set_(context: Context, value: Value) -> None:
        expect(value, int, "int64")
        setattr(getattr(context, owner), name, value & mask)

    return Entry(Expression(attrgetter(f"{owner}.{name}"), set_))


def unix_nano(owner: str, name: str) -> Entry:
    return number(owner, name, mask=_UINT64)


def instant(owner: str, name: str) -> Entry:
    """Return the OTTL getter and setter that expose a nanosecond timestamp field as a ``Time``.

    The field is ``name`` of the context's message ``owner``, such as ``span``.
    """
    get_nanoseconds = attrgetter(f"{owner}.{name}")

    def set_(context: Context, value: Value) -> None:
        expect(value, Time, "time.Time")
        setattr(getattr(context, owner), name, value.nanoseconds & _UINT64)

    return Entry(Expression(lambda context: Time(get_nanoseconds(context)), set_))


def identifier(owner: str, name: str, kind: str) -> Entry:
    """Return the OTTL getter and setter of the ID field ``name`` of the context's message ``owner``.

    ``kind`` is Go's name of the ID's type, such as ``TraceID``. The subfield ``string`` is the hex form. An empty ID
    reads as all zeros.
    """
    length = 16 if kind == "TraceID" else 8
    none = bytes(length)
    get_bytes = attrgetter(f"{owner}.{name}")

    def assign(context: Context, value: bytes) -> None:
        setattr(getattr(context, owner), name, b"" if value == none else value)

    def set_(context: Context, value: Value) -> None:
        if not isinstance(value, Identifier) or value.kind != kind:
            raise EvalError(f"expected pcommon.{kind} but got {type_name(value)}")
        assign(context, value.value)

    def set_text(context: Context, value: Value) -> None:
        expect(value, str, "string")
        assign(context, _from_hex(value, length))

    string = Expression(lambda context: (get_bytes(context) or none).hex(), set_text)
    whole = Expression(lambda context: Identifier(kind, get_bytes(context) or none), set_)
    return Entry(whole, fields={"string": Entry(string)})


def _from_hex(value: str, length: int) -> bytes:
    try:
        found = bytes.fromhex(value)
    except ValueError:
        found = b""
    if len(found) != length or len(value) != 2 * length:
        what = "trace" if length == 16 else "span"
        raise EvalError(f"{what} ids must be {2 * length} hex characters")
    return found


def attributes(pairs: str) -> Entry:
    """Return the OTTL getter and setter of an attribute map. ``pairs`` is its dotted location in the context."""
    pairs_of = attrgetter(pairs)
    whole = Expression(
        lambda context: Map(pairs_of(context)), lambda context, value: set_map(Map(pairs_of(context)), value)
    )
    return Entry(whole, lambda keys: indexed_map(pairs_of, keys))


def message(path: str, fields: dict[str, Entry]) -> Entry:
    """Return the OTTL getter and setter of the protobuf message at the dotted ``path`` in the context.

    ``fields`` has the accessors of its subfields. The setter copies from a message of the same type.
    """
    get = attrgetter(path)

    def set_(context: Context, value: Value) -> None:
        target = get(context)
        if type(value) is not type(target):
            raise EvalError(f"expected {type(target).__name__} but got {type_name(value)}")
        if value is not target:
            target.CopyFrom(value)

    return Entry(Expression(get, set_), fields=fields)


def messages(path: str) -> Entry:
    """Return the OTTL getter and setter of the repeated message field at the dotted ``path`` in the context.

    The setter copies from a list of the same type.
    """
    get = attrgetter(path)
    return Entry(Expression(get, lambda context, value: replace_messages(get(context), value)))


def replace_messages(target: Any, value: Value) -> None:
    if value is not None and type(value) is not type(target):
        raise EvalError(f"expected {type(target).__name__} but got {type_name(value)}")
    copies = [type(item).FromString(item.SerializeToString()) for item in value or ()]
    del target[:]
    target.extend(copies)


CACHE: Final = attributes("cache.pairs")
