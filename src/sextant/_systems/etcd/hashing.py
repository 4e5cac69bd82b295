"""etcd's HashKV, for comparing members, stores and migrations.

It is the CRC-32C of every uncompacted change in revision order: etcd's binary revision, then its ``KeyValue`` message.
A test verifies it against etcd.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from librt.strings import BytesWriter, write_i64_be
from mypy_extensions import i64

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.wire.protobuf.writer import write_bytes, write_int
from sextant._systems.etcd.log import TOMBSTONE, Row
from sextant._systems.etcd.mvcc import revision_of, sub_of

_BUCKET = b"key"


class KeysHash(NamedTuple):
    """The result of HashKV: the hash of the changes up to ``revision``, and the store's ``current_revision``."""

    hash: int
    compact_revision: int
    revision: int
    current_revision: int


def hash_keys(scan: Callable[[], Iterable[Row]], compact_revision: int, revision: int) -> int:
    """Compute etcd's HashKV: the CRC-32C of the changes up to ``revision`` that survive ``compact_revision``.

    Of the changes up to ``compact_revision``, etcd counts only the current value of a key. If no key exists at
    ``revision``, it counts all that the compaction has left.

    ``scan`` is called up to three times, and must yield the log's rows in order each time.
    """
    kept = _live_rows(scan(), revision) or _live_rows(scan(), compact_revision)
    counted = (row for row in scan() if compact_revision < row.revision <= revision or row.id in kept)
    return crc32c(_pieces(counted))


def crc32c(pieces: Iterable[bytes]) -> int:
    """Return the CRC-32C of the pieces, concatenated."""
    crc = 0
    for piece in pieces:
        crc = checksum(piece, crc)
    return crc


def _live_rows(rows: Iterable[Row], revision: int) -> set[int]:
    """Return the ids of the rows that hold the keys' values at ``revision``."""
    newest: dict[bytes, int] = {}
    for row in rows:
        if row.revision > revision:
            continue
        if row.kind == TOMBSTONE:
            newest.pop(row.key, None)
        else:
            newest[row.key] = row.id
    return set(newest.values())


def _pieces(rows: Iterable[Row]) -> Iterator[bytes]:
    yield _BUCKET
    for row in rows:
        yield from etcd_change(row)


def etcd_change(row: Row) -> tuple[bytes, bytes]:
    """Encode a row as the key and value that etcd stores in bbolt.

    The key is the revision, with a tombstone mark for a deletion. The value is a ``KeyValue`` message.
    """
    number, key, value, created, version, lease, kind = row
    place, message = BytesWriter(), BytesWriter()
    write_place(place, revision_of(number), sub_of(number), kind == TOMBSTONE)
    if kind == TOMBSTONE:
        write_key_value(message, key, b"", 0, 0, 0, 0)
    else:
        write_key_value(message, key, value, created, revision_of(number), version, lease)
    return place.getvalue(), message.getvalue()


def write_place(out: BytesWriter, revision: i64, sub: i64, is_tombstone: bool) -> None:
    """Append a change's key in bbolt."""
    write_i64_be(out, revision)
    out.append(ord("_"))
    write_i64_be(out, sub)
    if is_tombstone:
        out.append(ord("t"))


def write_key_value(
    out: BytesWriter, key: bytes, value: bytes, created: i64, modified: i64, version: i64, lease: i64
) -> None:
    """Append a ``KeyValue`` message, without the fields that are zero."""
    write_bytes(out, 0x0A, key)
    _write_unless_zero(out, 0x10, created)
    _write_unless_zero(out, 0x18, modified)
    _write_unless_zero(out, 0x20, version)
    if value:
        write_bytes(out, 0x2A, value)
    _write_unless_zero(out, 0x30, lease)


def _write_unless_zero(out: BytesWriter, tag: i64, number: i64) -> None:
    if number:
        write_int(out, tag, number)
