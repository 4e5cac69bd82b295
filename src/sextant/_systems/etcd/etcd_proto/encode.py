"""Fast encoders for the most frequent responses, without intermediate dictionaries.

The field numbers duplicate those in ``messages``; a test compares them.
"""

from collections.abc import Iterator
from typing import Final

from librt.strings import BytesWriter

from sextant._shared.wire.proto.codec import encode_varint, length_delimited
from sextant._shared.wire.protobuf.writer import write_bytes, write_header, write_int
from sextant._systems.etcd.engine import (
    DeleteRangeResponse,
    Event,
    EventType,
    KeyValue,
    PutResponse,
    RangeResponse,
    TxnResponse,
)
from sextant._systems.etcd.etcd_proto.convert import Reply

_FIELD: Final = {number: encode_varint(number << 3 | 2) for number in range(1, 12)}
SLICE_PIECES: Final = 128
KVS_TAG: Final = _FIELD[2]
PREV_KVS_TAG: Final = _FIELD[3]
_LARGE_BYTES: Final = 2 << 20
_KEY_WEIGHT: Final = 512
"""Encoding a KeyValue takes about as long as sending so many bytes."""


class Headers:
    """Encodes the response headers of one member."""

    def __init__(self, cluster_id: int, member_id: int, raft_term: int) -> None:
        self.cluster_id = cluster_id
        self.member_id = member_id
        self.raft_term = raft_term
        self._before = b"\x08" + encode_varint(cluster_id) + b"\x10" + encode_varint(member_id) + b"\x18"
        self._after = b"\x20" + encode_varint(raft_term)

    def field(self, revision: int) -> bytes:
        """Encode the ResponseHeader for ``revision`` as field 1 of a response message."""
        return length_delimited(b"\n", self._before + encode_varint(revision) + self._after)


def revision_header(revision: int) -> bytes:
    """Encode the header of a response nested in a transaction, which holds only the revision."""
    return length_delimited(b"\n", b"\x18" + encode_varint(revision))


def kv_body(kv: KeyValue) -> bytes:
    head, tail = _around_value(kv)
    return b"".join((head, kv.value, tail))


def _around_value(kv: KeyValue) -> tuple[bytes, bytes]:
    """Return the encoded bytes before and after a KeyValue's value, so that the value is copied only once."""
    key, value, create_revision, mod_revision, version, lease = kv
    out = BytesWriter()
    if key:
        write_bytes(out, 0x0A, key)
    if create_revision:
        write_int(out, 0x10, create_revision)
    if mod_revision:
        write_int(out, 0x18, mod_revision)
    if version:
        write_int(out, 0x20, version)
    if value:
        write_header(out, 0x2A, len(value))
    head = out.getvalue()
    if not lease:
        return head, b""
    out.truncate(0)
    write_int(out, 0x30, lease)
    return head, out.getvalue()


def event_field(event: Event) -> bytes:
    """Encode an event as a protobuf field of a WatchResponse."""
    body = b"\x08\x01" if event.type is EventType.DELETE else b""
    body += length_delimited(b"\x12", kv_body(event.kv))
    if event.prev_kv is not None:
        body += length_delimited(b"\x1a", kv_body(event.prev_kv))
    return length_delimited(b"Z", body)


def kv_pieces(tag: bytes, kvs: list[KeyValue]) -> list[bytes]:
    """Encode a repeated field of KeyValues in pieces to be concatenated, without copying the values."""
    pieces: list[bytes] = []
    for kv in kvs:
        head, tail = _around_value(kv)
        size = len(head) + len(kv.value) + len(tail)
        pieces += (b"%b%b%b" % (tag, encode_varint(size), head), kv.value)
        if tail:
            pieces.append(tail)
    return pieces


def batches(kvs: list[KeyValue], size: int) -> Iterator[list[KeyValue]]:
    """Yield consecutive parts of ``kvs``, each about as much work as ``size`` bytes."""
    start = weight = 0
    for index, kv in enumerate(kvs):
        if weight >= size:
            yield kvs[start:index]
            start, weight = index, 0
        weight += _weight(kv)
    if kvs:
        yield kvs[start:]


def is_large(response: Reply) -> bool:
    """Whether a response is too much work for one turn of the event loop."""
    return _room_after(response, _LARGE_BYTES) < 0


def _room_after(response: Reply, room: int) -> int:
    """Subtract the weight of a response's keys from ``room``, but stop once nothing is left."""
    if isinstance(response, PutResponse):
        return room if response.prev_kv is None else room - _weight(response.prev_kv)
    if isinstance(response, TxnResponse):
        for item in response.responses:
            room = _room_after(item, room)
        return room
    for kv in response.kvs if isinstance(response, RangeResponse) else response.prev_kvs:
        room -= _weight(kv)
        if room < 0:
            break
    return room


def _weight(kv: KeyValue) -> int:
    return _KEY_WEIGHT + len(kv.key) + len(kv.value)


def reply_pieces(response: Reply, header: bytes) -> list[bytes]:
    """Encode a response as protobuf, in pieces to be concatenated, so that a large range result is not copied.

    ``header`` is the already encoded ResponseHeader field.
    """
    if isinstance(response, RangeResponse):
        pieces = [header, *kv_pieces(KVS_TAG, response.kvs)]
        if response.more:
            pieces.append(b"\x18\x01")
        if response.count:
            pieces += (b"\x20", encode_varint(response.count))
        return pieces
    if isinstance(response, PutResponse):
        if response.prev_kv is None:
            return [header]
        return [header, length_delimited(b"\x12", kv_body(response.prev_kv))]
    if isinstance(response, DeleteRangeResponse):
        deleted = b"\x10" + encode_varint(response.deleted) if response.deleted else b""
        return [header, deleted, *kv_pieces(PREV_KVS_TAG, response.prev_kvs)]
    succeeded = b"\x10\x01" if response.succeeded else b""
    return [header, succeeded, *_operation_fields(response)]


def _operation_fields(response: TxnResponse) -> list[bytes]:
    """Encode the responses of a transaction's operations. Consecutive identical put responses are encoded only once."""
    fields: list[bytes] = []
    last: object = None
    for item in response.responses:
        if isinstance(item, PutResponse) and item == last:
            fields.append(fields[-1])
        else:
            inner = reply(item, inner_header(item))
            fields.append(operation_prefix(item, len(inner)) + inner)
        last = item
    return fields


def reply(response: Reply, header: bytes) -> bytes:
    return b"".join(reply_pieces(response, header))


def long_reply(response: Reply, header: bytes) -> bytes | list[bytes]:
    """Encode a response as protobuf, starting with the already encoded ResponseHeader field ``header``.

    A small response is returned as bytes. A large one is a list of slices, so that each is copied only once when sent.
    """
    pieces = reply_pieces(response, header)
    if len(pieces) <= SLICE_PIECES:
        return b"".join(pieces)
    return [b"".join(pieces[start : start + SLICE_PIECES]) for start in range(0, len(pieces), SLICE_PIECES)]


def inner_header(response: Reply) -> bytes:
    """Encode the header of a response within a transaction's. etcd leaves the revision out of a nested one's."""
    return b"\n\0" if isinstance(response, TxnResponse) else revision_header(response.revision)


def operation_prefix(response: Reply, size: int) -> bytes:
    """Encode what precedes a response of ``size`` bytes within a transaction's."""
    inner = _TAGS[type(response)] + encode_varint(size)
    return _FIELD[3] + encode_varint(len(inner) + size) + inner


_TAGS: Final[dict[type, bytes]] = {
    RangeResponse: _FIELD[1],
    PutResponse: _FIELD[2],
    DeleteRangeResponse: _FIELD[3],
    TxnResponse: _FIELD[4],
}
