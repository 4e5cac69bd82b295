"""The segment file format of persistent queues; see the page "Format of telemetry queues".

A segment is a header followed by records. A record is a marker, the body's length, a checksum, a number and the body.
The body has each request's length and item count, the client's metadata, and then the requests.
"""

import struct
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from sextant._shared.foundation.formats.recordscan import intact_records
from sextant._systems.collector.pdata.payload import Client, Payload
from sextant._systems.collector.pdata.signal import Signal

VERSION: Final = 1
MARK: Final = b"\xe7SXR"
_HEAD: Final = struct.Struct("<4sHH")
_RECORD: Final = struct.Struct("<4sIIQ")
_LENGTH: Final = struct.Struct("<I")
_DONE: Final = struct.Struct("<QI")
_SIGNALS: Final = {Signal.TRACES: 1, Signal.METRICS: 2, Signal.LOGS: 3, Signal.PROFILES: 4}
HEAD_BYTES: Final = _HEAD.size


class _Meta(msgspec.Struct, array_like=True, frozen=True):
    lengths: tuple[int, ...]
    counts: tuple[int, ...]
    metadata: dict[str, tuple[str, ...]]


_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(_Meta)


@dataclass(frozen=True, slots=True)
class RecordLocation:
    """The number of an intact record, and its location in a segment file of the persistent queue."""

    number: int
    offset: int
    length: int


@dataclass(frozen=True, slots=True)
class Damage:
    """A corrupt byte range in a segment file of the persistent queue."""

    offset: int
    length: int


def head(signal: Signal) -> bytes:
    return _HEAD.pack(b"SXTQ", VERSION, _SIGNALS[signal])


def is_foreign(data: bytes) -> bool:
    """Whether a segment's header has a different format version, so that its records cannot be interpreted."""
    if len(data) < HEAD_BYTES:
        return False
    name, version, _ = _HEAD.unpack_from(data)
    return bool(name == b"SXTQ" and version != VERSION)


def encode_record(number: int, payload: Payload) -> bytes:
    parts = payload.parts
    metadata = {key: tuple(values) for key, values in payload.client.metadata.items()}
    meta = _encoder.encode(_Meta(tuple(map(len, parts)), payload.counts, metadata))
    body = b"".join((_LENGTH.pack(len(meta)), meta, *parts))
    return _RECORD.pack(MARK, len(body), _checksum(number, body), number) + body


def decode_record(record: bytes, signal: Signal) -> Payload | None:
    """Decode one complete record of a segment file to its payload. Return None if the record is corrupt."""
    if len(record) < _RECORD.size:
        return None
    mark, length, checksum, number = _RECORD.unpack_from(record)
    body = record[_RECORD.size :]
    if mark != MARK or length != len(body) or checksum != _checksum(number, body):
        return None
    (meta_size,) = _LENGTH.unpack_from(body)
    start = _LENGTH.size + meta_size
    meta = _decoder.decode(body[_LENGTH.size : start])
    parts = []
    for part_length in meta.lengths:
        parts.append(body[start : start + part_length])
        start += part_length
    return Payload(signal, parts, Client(metadata=meta.metadata), counts=meta.counts)


def scan(data: bytes) -> Iterator[RecordLocation | Damage]:
    """Yield a segment's records in order, and a ``Damage`` for each corrupt range between them."""
    end = HEAD_BYTES
    for record in intact_records(
        data, end, MARK, partial(_record_at, data), lambda location: location.offset + location.length
    ):
        if record.offset > end:
            yield Damage(end, record.offset - end)
        yield record
        end = record.offset + record.length
    if end < len(data):
        yield Damage(end, len(data) - end)


def _record_at(data: bytes, position: int) -> RecordLocation | None:
    end = position + _RECORD.size
    if end > len(data):
        return None
    mark, length, checksum, number = _RECORD.unpack_from(data, position)
    if mark != MARK or end + length > len(data):
        return None
    if checksum != _checksum(number, memoryview(data)[end : end + length]):
        return None
    return RecordLocation(number, position, _RECORD.size + length)


def _checksum(number: int, body: bytes | memoryview) -> int:
    return zlib.crc32(body, number & 0xFFFFFFFF)


def encode_done(numbers: list[int]) -> bytes:
    """Encode the numbers of queue records that were sent or dropped, each with a checksum."""
    return b"".join(_DONE.pack(number, zlib.crc32(number.to_bytes(8, "little"))) for number in numbers)


def decode_done(data: bytes) -> set[int]:
    """Decode the numbers of queue records that were sent or dropped, skipping entries with a bad checksum."""
    complete_bytes = len(data) - len(data) % _DONE.size
    return {
        number
        for number, checksum in _DONE.iter_unpack(data[:complete_bytes])
        if checksum == zlib.crc32(number.to_bytes(8, "little"))
    }
