"""etcd's HashKV, for comparing members, stores and migrations.

It is the CRC-32C of every uncompacted change in revision order: etcd's binary revision, then its ``KeyValue`` message.
A test verifies it against etcd.
"""

from collections.abc import Callable, Iterable, Iterator
from struct import Struct
from typing import NamedTuple

from sextant.foundation.crc32c import checksum
from sextant.store.engine import KeyValue
from sextant.store.etcd_proto.encode import kv_body
from sextant.store.log import TOMBSTONE, Row
from sextant.store.mvcc import MAX_SUB

_REVISION = Struct(">qcq")
_BUCKET = b"key"


class KeysHash(NamedTuple):
    """The result of HashKV: the hash of the changes up to ``revision``, and the store's ``current_revision``."""

    hash: int
    compact_revision: int
    revision: int
    current_revision: int


def hash_keys(scan: Callable[[], Iterable[Row]], compact_revision: int, revision: int) -> int:
    """Compute etcd's HashKV: the CRC-32C of the changes up to ``revision`` that survive ``compact_revision``.

    ``scan`` is called twice, and must yield the log's rows in order each time.
    """
    newest: dict[bytes, int] = {}
    for row in scan():
        if row.revision <= revision:
            newest[row.key] = row.id
    kept = set(newest.values())
    kept_rows = (row for row in scan() if _counts(row, compact_revision, revision, kept))
    return crc32c(_pieces(kept_rows))


def crc32c(pieces: Iterable[bytes]) -> int:
    """Return the CRC-32C of the pieces, concatenated."""
    crc = 0
    for piece in pieces:
        crc = checksum(piece, crc)
    return crc


def _counts(row: Row, compact_revision: int, revision: int, kept: set[int]) -> bool:
    if row.revision > revision:
        return False
    is_tombstone = row.kind == TOMBSTONE
    if row.revision == compact_revision and is_tombstone:
        return False
    return row.revision > compact_revision or (row.id in kept and not is_tombstone)


def _pieces(rows: Iterable[Row]) -> Iterator[bytes]:
    yield _BUCKET
    for row in rows:
        yield from etcd_change(row)


def etcd_change(row: Row) -> tuple[bytes, bytes]:
    """Encode a row as the key and value that etcd stores in bbolt.

    The key is the revision, with a tombstone mark for a deletion. The value is a ``KeyValue`` message.
    """
    place = _REVISION.pack(row.revision, b"_", row.id % MAX_SUB)
    if row.kind == TOMBSTONE:
        return place + b"t", kv_body(KeyValue(row.key, b"", 0, 0, 0, 0))
    return place, kv_body(row.kv)
