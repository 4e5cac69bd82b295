"""Reads the Collector's persistent queue: each pending request is stored under its index, in decimal."""

from collections.abc import Iterator
from typing import Final

from google.protobuf.message import DecodeError

from sextant._shared.foundation.formats.bbolt import Database
from sextant._shared.wire.proto.codec import Schema
from sextant._systems.collector.pdata.payload import Client, Payload
from sextant._systems.collector.pdata.shallow import count_items
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.takeover import BUCKET

_BOOKKEEPING: Final = frozenset((b"qmv0", b"ri", b"wi", b"di", b"si"))
"""The keys of indexes and sizes. They are not needed, as a request is deleted when it is finished."""
_VERSION_TAG: Final = b"\x0d"
_VERSION_1: Final = _VERSION_TAG + (1).to_bytes(4, "little")
_REQUEST: Final = Schema("""
    Request: 2 context Context, 3 data bytes
    Context: 2 metadata *KeyValue
    KeyValue: 1 key string, 2 value Value
    Value: 1 text string, 5 array Array
    Array: 1 values *Value
""")["Request"]


def queued_requests(database: Database, signal: Signal) -> Iterator[Payload]:
    """Yield the pending requests, oldest first, including those that were in flight.

    Raises:
        ValueError: a key or a request has an unknown form.

    """
    lengths: set[int] = set()
    for key, _ in database.items(BUCKET):
        if key.isdigit():
            lengths.add(len(key))
        elif key not in _BOOKKEEPING:
            raise ValueError(f"a queue has no key {key[:40]!r} in the versions that are known")
    for length in sorted(lengths):  # keys are sorted as text, which is right for numbers of one length
        for key, value in database.items(BUCKET):
            if key.isdigit() and len(key) == length:
                try:
                    yield _decode_request(value, signal)
                except (ValueError, DecodeError) as error:
                    raise ValueError(f"request {key.decode()} is unreadable: {error}") from error


def _decode_request(value: bytes, signal: Signal) -> Payload:
    """Decode a request, which is plain OTLP or, in later versions, is wrapped together with its client's metadata."""
    metadata: dict[str, tuple[str, ...]] = {}
    if value.startswith(_VERSION_1):
        request = _REQUEST.decode(value)
        value = request.get("data", b"")
        for pair in request.get("context", {}).get("metadata", []):
            any_value = pair.get("value", {})
            values = any_value["array"].get("values", []) if "array" in any_value else [any_value]
            metadata[pair.get("key", "").lower()] = tuple(item.get("text", "") for item in values)
    elif value.startswith(_VERSION_TAG):
        raise ValueError(f"it has the format version {int.from_bytes(value[1:5], 'little')}, and only 1 is known")
    return Payload(signal, [value], Client(metadata=metadata), counts=[count_items(signal, value)])
