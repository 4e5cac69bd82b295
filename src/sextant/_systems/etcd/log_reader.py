"""Read-only inspection of a store's log: stopped or running, a copy, or a snapshot.

It never writes, locks or waits.
"""

import os
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.bbolt import Database
from sextant._systems.etcd.disk.frame import Frame, decode_rows
from sextant._systems.etcd.disk.segment import HEADER_BYTES, OLDER_STORE, Segment, open_segment
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.etcd_backup import read_backup
from sextant._systems.etcd.hashing import crc32c
from sextant._systems.etcd.log import TOMBSTONE, Row
from sextant._systems.etcd.mvcc import EMPTY_REVISION
from sextant._systems.etcd.snapshot import DIGEST_BYTES, is_etcd_database, verify


def read_rows(path: Path) -> Iterator[Row]:
    """Yield every row of a store directory, snapshot file or etcd database, in id order.

    For a running store this is a point-in-time view that may include unacknowledged writes. Compacted rows appear until
    their segment is rewritten.

    Raises:
        CorruptLogError, DatabaseError: data is damaged or missing; earlier rows have been yielded.

    """
    if path.is_file() and is_etcd_database(path):
        yield from read_backup(path).rows()
        return
    expected = 1
    for segment in _opened(path):
        if segment.header.first != expected:
            raise CorruptLogError(f"{segment.path}: write {expected} is missing from the log")
        for frame in segment.verified(segment.size) if segment.is_sealed else _grown(segment):
            if frame.number != expected:
                raise CorruptLogError(f"{segment.path}: write {expected} is missing from the log")
            yield from decode_rows(frame)[0]
            expected += 1
        expected = segment.header.next or expected


class Summary(NamedTuple):
    """A snapshot's status. ``hash`` and the count of live ``keys`` match ``etcdutl snapshot status``."""

    hash: int
    revision: int
    keys: int
    size_bytes: int


def summarize(snapshot: Path) -> Summary:
    """Verify a snapshot file and summarize its contents.

    Raises:
        SnapshotError: it is damaged, or no snapshot.

    """
    digest = verify(snapshot)
    revision, keys = EMPTY_REVISION, set[bytes]()
    for row in read_rows(snapshot):
        revision = row.revision
        if row.kind == TOMBSTONE:
            keys.discard(row.key)
        else:
            keys.add(row.key)
    found = _hash_database(snapshot) if is_etcd_database(snapshot) else int.from_bytes(digest[:4])
    return Summary(found, revision, len(keys), snapshot.stat().st_size - DIGEST_BYTES)


def _hash_database(path: Path) -> int:
    """Hash everything in an etcd database as ``etcdutl snapshot status`` does."""
    database = Database(path)
    return crc32c(
        piece for name in database.buckets for piece in chain([name], chain.from_iterable(database.items(name)))
    )


def _opened(path: Path) -> list[Segment]:
    if path.is_file():
        return [open_segment(path, os.O_RDONLY)]
    while True:
        segments: list[Segment] = []
        try:
            for file in presence.entries(path, "*.log"):
                segment = open_segment(file, os.O_RDONLY)
                if not segments or not segments[-1].header.has_replaced(segment.header):
                    segments.append(segment)
        except FileNotFoundError:
            # a running store has rewritten its files meanwhile
            continue
        if not segments:
            is_older = (path / OLDER_STORE).exists()
            hint = (
                f"; {OLDER_STORE} is of an older version and taken over when the store is started" if is_older else ""
            )
            raise CorruptLogError(f"{path} holds no log of a store{hint}")
        return segments


def _grown(segment: Segment) -> Iterator[Frame]:
    """Yield the frames of a log segment that a running store may still be appending to.

    Raises CorruptLogError if an unreadable frame is followed by a valid one.
    """
    start, number = HEADER_BYTES, segment.header.first
    while True:
        # looked for first: a later write is begun when this one is whole, though with relaxed durability not on the
        # disk
        is_followed = not segment.header.is_relaxed and segment.has_frame_after(start, number)
        end = start
        for frame in segment.frames(segment.size, start):
            yield frame
            end, number = frame.end, frame.number + 1
        if end == start:
            break
        start = end
    if is_followed:
        raise CorruptLogError(f"{segment.path} is damaged at byte {start}: later writes can be read, this one cannot")
