"""Fluentd's Forward protocol, version 1: splits a MessagePack stream into events and converts them to entries."""

import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import msgpack
import orjson

from sextant._shared.foundation.concurrency.timeslices import CHEAP_ITEMS, checkpoint, with_checkpoints
from sextant._systems.collector.net.compression import decompress
from sextant._systems.collector.receivers.stanza.entry import Entry

MAX_EVENT_BYTES: Final = 20 << 20
MAX_TAG_BYTES: Final = 64 << 20
MAX_CONTAINERS: Final = 1_000_000
_EVENT_TIME: Final = struct.Struct(">II")
_MAX_DEPTH: Final = 100


@dataclass(frozen=True, slots=True)
class Event:
    """The records of one event, and the ID to acknowledge, if the sender wants that."""

    entries: list[Entry]
    chunk: str


class Framing:
    """Splits a stream into encoded MessagePack values. Nothing is decoded, so a false length allocates nothing."""

    def __init__(self) -> None:
        self._scanner = msgpack.Unpacker(max_buffer_size=2 * MAX_EVENT_BYTES)
        self._buffer = bytearray()
        self._start = 0

    @property
    def is_between_values(self) -> bool:
        return not self._buffer

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Yield the values that ``data`` completes.

        Raises:
            ValueError: the stream is not MessagePack, or a value is too large.

        """
        self._buffer += data
        self._scanner.feed(data)
        while self._buffer:
            try:
                self._scanner.skip()
            except msgpack.OutOfData:
                break
            except ValueError as error:
                raise ValueError(f"invalid MessagePack: {error!r}") from error
            size = self._scanner.tell() - self._start
            self._start += size
            yield bytes(self._buffer[:size])
            del self._buffer[:size]
        if len(self._buffer) > MAX_EVENT_BYTES:
            raise ValueError(f"an event is larger than {MAX_EVENT_BYTES} bytes")


class _Decoder:
    """Decodes the values of one event, within a bound on the maps and lists that they hold together."""

    def __init__(self) -> None:
        self._room = MAX_CONTAINERS

    def decode(self, data: bytes) -> Any:
        # Raw, because the packed modes may carry their binary stream in a string.
        return msgpack.unpackb(data, raw=True, strict_map_key=False, list_hook=self._count, object_pairs_hook=self._map)

    def _map(self, pairs: Iterable[tuple[Any, Any]]) -> Any:
        return self._count({key if isinstance(key, bytes) else _key_text(key): value for key, value in pairs})

    def _count(self, value: Any) -> Any:
        self._room -= 1
        if not self._room % CHEAP_ITEMS:
            checkpoint()
        if self._room < 0:
            raise ValueError(f"an event has more than {MAX_CONTAINERS} maps and lists")
        return value


def _key_text(key: Any) -> bytes:
    """Return a map key that is no string as text. Maps in keys are refused: each level would double their escapes."""
    if any(isinstance(item, dict | list) for item in (key if isinstance(key, list) else [key])):
        raise ValueError("the key of a map must be a scalar or a list of scalars")
    return orjson.dumps(_plain(key, 0)).strip(b'"')


def read_event(data: bytes) -> Event:
    """Decode one event of any mode. A nil, which is a heartbeat, has no entries.

    Raises:
        ValueError: it is not an event.

    """
    decoder = _Decoder()
    match decoder.decode(data):
        case None:
            return Event([], "")
        case [bytes(tag), list(pairs), *rest]:
            options = _options(rest)
        case [bytes(tag), bytes(packed), *rest]:
            options = _options(rest)
            packed, framing = _decompressed(packed, options.get(b"compressed")), Framing()
            pairs = [decoder.decode(pair) for pair in framing.feed(packed)]
            if not framing.is_between_values:
                raise ValueError("the last of the packed entries is cut off")
        case [bytes(tag), time, record, *rest]:
            options, pairs = _options(rest), [[time, record]]
        case _:
            raise ValueError("an event must be a list of a tag and its entries")
    if len(tag) * len(pairs) > MAX_TAG_BYTES:
        raise ValueError(f"the tag of an event, repeated for each entry, takes more than {MAX_TAG_BYTES} bytes")
    chunk, name = options.get(b"chunk"), tag.decode(errors="replace")
    return Event(
        [_entry(name, pair) for pair in with_checkpoints(pairs)],
        chunk.decode(errors="replace") if isinstance(chunk, bytes) else "",
    )


def acknowledgement(event: Event) -> bytes:
    return bytes(msgpack.packb({"ack": event.chunk}))


def _decompressed(packed: bytes, compression: object) -> bytes:
    match compression:
        case None | b"text":
            return packed
        case b"gzip":
            return decompress("gzip", packed, MAX_EVENT_BYTES)
    raise ValueError(f"the compression {compression!r:.40} is not supported: use gzip")


def _options(rest: list[Any]) -> dict[bytes, Any]:
    match rest:
        case [] | [None]:
            return {}
        case [dict(options)]:
            return options
    raise ValueError("the options of an event must be one map")


def _entry(tag: str, pair: Any) -> Entry:
    match pair:
        # Fluent Bit may send its metadata beside the time.
        case [[time, dict()], dict(record)] | [time, dict(record)]:
            entry = Entry(time=_nanoseconds(time))
        case _:
            raise ValueError("an entry must be a list of a time and a map")
    for key, value in _plain(record, 0).items():
        if key in ("message", "log"):
            entry.body = value
        else:
            entry.attributes[key] = value
    entry.attributes["fluent.tag"] = tag
    return entry


def _nanoseconds(time: Any) -> int:
    if isinstance(time, msgpack.ExtType) and time.code == 0 and len(time.data) == _EVENT_TIME.size:
        seconds, nanoseconds = _EVENT_TIME.unpack(time.data)
        return int(seconds * 10**9 + nanoseconds)
    if isinstance(time, int) or (isinstance(time, float) and abs(time) < 2**63):
        return int(time * 10**9)
    raise ValueError(f"a time must be a number or an EventTime, not {type(time).__name__}")


def _plain(value: Any, depth: int) -> Any:
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    if isinstance(value, dict | list) and depth >= _MAX_DEPTH:
        return "(nested too deep)"
    if isinstance(value, dict):
        return {str(_plain(key, depth)): _plain(inner, depth + 1) for key, inner in value.items()}
    if isinstance(value, list):
        return [_plain(inner, depth + 1) for inner in value]
    if value is None or isinstance(value, float) or (isinstance(value, int) and value < 2**63):
        return value
    return str(value)
