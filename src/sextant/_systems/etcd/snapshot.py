"""Snapshots: saving a store to one file followed by its SHA-256, and restoring it.

The file is an etcd backend database, so snapshots are interchangeable with etcd's. Snapshots of earlier releases, which
were log segments, can be restored too.
"""

import hashlib
import importlib
import os
import secrets
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, Any

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.platform.files import create, sync
from sextant._systems.etcd.disk.defragmentation import SealedSegmentWriter
from sextant._systems.etcd.disk.ledger import LedgerChange, encode_change
from sextant._systems.etcd.disk.segment import OLDER_STORE, SCRATCH_PREFIX, Header, new_salt
from sextant._systems.etcd.log import FILLER_KEY, TOMBSTONE, Contents, Log, LogBatch, Row
from sextant._systems.etcd.mvcc import EMPTY_REVISION, HistoryLimits, row_id
from sextant._systems.etcd.recovery import load_state

CHUNK_BYTES = 256 * 1024
DIGEST_BYTES = 32
ETCD_MEMBER = "member"
"""etcd's data folder, which is imported when the store is opened."""
# what a snapshot is restored as, by its first bytes
_NAMES = {b"sextant\0": "00000001.log", b"SQLite f": OLDER_STORE, bytes(8): "00000001.log"}
# which an etcd database's size is a multiple of: what is left over is the checksum
_SECTOR = 512


class SnapshotError(SextantError):
    """The file is damaged or is not a snapshot."""


class Snapshot:
    """An open snapshot, backed by an unlinked temporary file."""

    def __init__(self, file: IO[bytes], size: int) -> None:
        self._file = file
        self.size = size

    @classmethod
    def take(cls, log: Log, scratch: Path) -> Snapshot:
        """Take a snapshot of ``log``, in a temporary file in the directory ``scratch``."""
        file = tempfile.TemporaryFile(buffering=CHUNK_BYTES, dir=scratch, prefix=SCRATCH_PREFIX)  # noqa: SIM115 - kept
        try:
            _etcd_backup().write_backup(file, log.contents())
            size = file.seek(0, os.SEEK_END)
            file.seek(0)
        except BaseException:
            file.close()
            raise
        return cls(file, size)

    def chunks(self) -> Iterator[bytes]:
        """Yield the snapshot's bytes in chunks, followed by their SHA-256."""
        digest = hashlib.sha256()
        while chunk := self._file.read(CHUNK_BYTES):
            digest.update(chunk)
            yield chunk
        yield digest.digest()

    def close(self) -> None:
        self._file.close()


def restore(
    snapshot: Path,
    directory: Path,
    prepare: Callable[[Path], object] | None = None,
    *,
    skip_hash_check: bool = False,
) -> None:
    """Restore a snapshot into ``directory``, which must be absent or empty.

    ``prepare`` may modify the restored store, in the directory passed to it, before it is put in place. With
    ``skip_hash_check``, an etcd database needs no hash, so it may be copied from a stopped member.

    Raises:
        SnapshotError: the file is damaged, or a store already exists.
        DatabaseError: the etcd database is damaged.
        CorruptLogError: changes are missing from it.

    """
    # what is left of another store would be taken for a part of this one
    for path in remains_of_store(directory) or directory.glob(ETCD_MEMBER):
        raise SnapshotError(f"{path} exists; a snapshot is only restored into an empty directory")
    name = _name_for(snapshot)
    make_dir(directory)
    with tempfile.TemporaryDirectory(dir=directory, prefix=SCRATCH_PREFIX) as scratch:
        restored = Path(scratch) / name
        if is_etcd_database(snapshot):
            if not skip_hash_check:
                verify(snapshot)
            make_log(_etcd_backup().read_backup(snapshot), restored)
        else:
            _copy_verified(snapshot, restored)
        if prepare is not None:
            prepare(restored.parent)
        # the first file last: without it the others are refused
        for path in sorted(restored.parent.glob("*.log"), reverse=True) or [restored]:
            path.replace(directory / path.name)
            fsync_dir(directory)


def remains_of_store(directory: Path) -> list[Path]:
    """Return the store files, complete or partial, in ``directory``, excluding etcd's data."""
    return [path for name in ("*.log", "mark", OLDER_STORE) for path in presence.entries(directory, name)]


def advance_revision(log: Log, revisions: int) -> int:
    """Bump a restored, closed log's revision by ``revisions`` and mark it compacted; return the new revision.

    Clients may have seen revisions newer than the snapshot. If those were reused, resumed watches would silently miss
    changes; instead they get a compaction error and relist.
    """
    log.open()
    try:
        last = EMPTY_REVISION
        for row in log.rows():
            last = row.revision
        revision = last + revisions
        mark = Row(row_id(revision, 0), FILLER_KEY, b"", 0, 0, 0, TOMBSTONE)
        log.commit(LogBatch(rows=[mark], meta={"compact_revision": revision}))
    finally:
        log.close()
    return revision


def _etcd_backup() -> Any:
    """Import the etcd backup module lazily, since most programs that open a store never need it."""
    return importlib.import_module("sextant._systems.etcd.etcd_backup")


def is_etcd_database(path: Path) -> bool:
    """Whether a file looks like an etcd (bbolt) database, judging by its first bytes."""
    with path.open("rb") as file:
        return file.read(8) == bytes(8)


def make_log(contents: Contents, path: Path) -> None:
    """Create a new store log by writing ``contents`` as its first segment, the file ``path``.

    Raises:
        CorruptLogError: changes are missing from ``contents``.

    """
    target = SealedSegmentWriter(path, Header(new_salt(), secrets.randbits(32), 0, 1))
    leases = list(contents.leases.items())
    target.flush(encode_change(LedgerChange(leases, [], {**contents.meta}, {**contents.documents}, is_whole=True)))

    def copied() -> Iterator[Row]:
        for row in contents.rows():
            target.add([row])
            yield row

    load_state(copied(), contents.meta.get("compact_revision", 0), HistoryLimits())
    target.seal()


def _name_for(snapshot: Path) -> str:
    with snapshot.open("rb") as source:
        name = _NAMES.get(source.read(8))
    if snapshot.stat().st_size <= DIGEST_BYTES:
        raise SnapshotError(f"{snapshot} is too short to be a snapshot")
    if name is None:
        raise SnapshotError(f"{snapshot} is neither a snapshot of this store nor one of etcd")
    return name


def verify(snapshot: Path) -> bytes:
    """Verify a snapshot file against its trailing SHA-256, and return that digest.

    Raises:
        SnapshotError: the digest does not match, or the file is not a snapshot of this store.

    """
    _name_for(snapshot)
    if is_etcd_database(snapshot) and snapshot.stat().st_size % _SECTOR != DIGEST_BYTES:
        raise SnapshotError(
            f"{snapshot} has no checksum at its end: it is cut off, or a member's file; --skip-hash-check takes that"
        )
    digest = hashlib.sha256()
    for chunk in _verified(snapshot):
        digest.update(chunk)
    return digest.digest()


def _copy_verified(snapshot: Path, part: Path) -> None:
    with os.fdopen(create(part, 0o600), "wb") as copy:
        for chunk in _verified(snapshot):
            copy.write(chunk)
        copy.flush()
        sync(copy.fileno())


def _verified(snapshot: Path) -> Iterator[bytes]:
    """Yield a snapshot's bytes without its digest, and raise at the end if the digest does not match."""
    left = snapshot.stat().st_size - DIGEST_BYTES
    digest = hashlib.sha256()
    with snapshot.open("rb") as source:
        while left:
            chunk = source.read(min(left, CHUNK_BYTES))
            digest.update(chunk)
            yield chunk
            left -= len(chunk)
        if source.read() != digest.digest():
            raise SnapshotError(f"{snapshot} does not have the SHA-256 that it says: it is damaged, or not a snapshot")
