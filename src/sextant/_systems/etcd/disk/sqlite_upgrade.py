"""Upgrade from the SQLite log of earlier releases, ``state.db``.

``state.db`` stays authoritative until the new log is durable, and is then renamed to ``state.db.old``. A crash
therefore leaves one or the other, and an interrupted upgrade is redone.

The upgrade first verifies SQLite's integrity check, every row and document checksum, the total checksum (since schema
3), that no revision after the compacted one is missing, and that everything the old commit mark acknowledges is
present. Nothing is written to the database until all checks pass.
"""

import logging
import secrets
import sqlite3
import struct
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from sextant._shared.foundation.files.atomic import LockFile, fsync_dir
from sextant._systems.etcd.disk.defragmentation import SealedSegmentWriter
from sextant._systems.etcd.disk.ledger import Ledger
from sextant._systems.etcd.disk.segment import Header, new_salt, open_segment
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.log import Row
from sextant._systems.etcd.mvcc import SUB_BITS, HistoryLimits
from sextant._systems.etcd.recovery import load_state

SCHEMAS: Final = (1, 2, 3)
_UNSEALED: Final = -1
_SUM_KEYS: Final = ("seal", "sealed_to", "changes")
_ROWS: Final = "SELECT id, key, value, create_rev, version, lease, kind, crc FROM log ORDER BY id"
_ROW_HEADER: Final = struct.Struct("<qqqqqq")
_MARK: Final = struct.Struct("<qqI")


def upgrade_sqlite(database: Path) -> None:
    """Convert ``database`` to the first segment of a log beside it, and rename the database.

    Raises:
        CorruptLogError: the database is damaged, or there is a log already.
        LockHeldError: an older program has it open.

    """
    log = database.with_name("00000001.log")
    retired = database.with_name("state.db.old")
    _refuse_two_stores(database, log, retired)
    with LockFile(database.with_name("state.db.lock")), _translated(database):
        part = log.with_suffix(".new")
        try:
            revision = _copy(database, part)
            part.replace(log)
        finally:
            part.unlink(missing_ok=True)
        fsync_dir(log.parent)
        _retire(database, retired)
    logging.getLogger("sextant.store").warning(
        "the store was moved to a new format; state.db.old is kept and may be removed",
        extra={"revision": revision, "old_file": str(retired)},
    )


def _refuse_two_stores(database: Path, log: Path, retired: Path) -> None:
    """Raise CorruptLogError if upgrading the SQLite ``database`` would overwrite another store.

    That is so if ``retired``, its name after the upgrade, exists, or if a log exists beside it. A single sealed, unused
    segment at ``log`` is allowed, since an interrupted upgrade leaves one.
    """
    logs = sorted(log.parent.glob("*.log"))
    if logs and (logs != [log] or not open_segment(log).is_sealed):
        raise CorruptLogError(
            f"{log.parent} holds two stores, {database.name} of an older version and *.log: move away the one not "
            f"wanted"
        )
    if retired.exists():
        raise CorruptLogError(f"{database} cannot be taken over while {retired} exists: move that file away")


def _copy(database: Path, part: Path) -> int:
    """Write everything in ``database``, verified, to the new file ``part`` and return the last revision."""
    # a connection that may write would drop what follows damage in the write-ahead log, unasked
    mode = "ro" if database.with_name("state.db-wal").exists() else "rw"
    with closing(sqlite3.connect(f"{database.absolute().as_uri()}?mode={mode}", uri=True)) as connection:
        older = _Database(database, connection)
        ledger = older.ledger()
        target = SealedSegmentWriter(part, Header(new_salt(), secrets.randbits(32), 0, 1))
        target.flush(ledger.encode())
        state = load_state(older.copied_to(target), ledger.meta.get("compact_revision", 0), HistoryLimits())
        older.check(state.revision)
        target.seal()
    return state.revision


def _retire(database: Path, retired: Path) -> None:
    with closing(sqlite3.connect(database)) as connection:
        # moves the write-ahead log into the file, which is whole by itself then
        connection.execute("PRAGMA journal_mode=DELETE").fetchall()
    # "mark": one of a log that was here before would be ahead of the new one
    for name in ("state.db-wal", "state.db-shm", "state.db.mark", "state.db.lock", "mark"):
        database.with_name(name).unlink(missing_ok=True)
    database.replace(retired)
    fsync_dir(database.parent)


class _Database:
    """An old SQLite store, verified as it is read."""

    def __init__(self, path: Path, connection: sqlite3.Connection) -> None:
        self._path = path
        self._connection = connection
        self._total = 0
        found = connection.execute("PRAGMA integrity_check(1)").fetchone()
        if found != ("ok",):
            raise CorruptLogError(f"{path} is damaged: {found[0]}")
        self._meta: dict[str, int] = dict(connection.execute("SELECT k, v FROM meta"))
        if self._meta.get("schema") not in SCHEMAS:
            raise CorruptLogError(f"{path} has schema version {self._meta.get('schema')}; 1 to 3 can be taken over")

    def ledger(self) -> Ledger:
        """Return the store's metadata: everything except rows."""
        ledger = Ledger()
        for key, value in self._meta.items():
            if key not in _SUM_KEYS:
                self._count(_crc_of("meta", key, value))
            if key not in (*_SUM_KEYS, "schema"):
                ledger.meta[key] = value
        for lease, ttl in self._connection.execute("SELECT id, ttl FROM lease"):
            self._count(_crc_of("lease", lease, ttl))
            ledger.leases[lease] = ttl
        if self._meta["schema"] > 1:
            for name, body, crc in self._connection.execute("SELECT name, body, crc FROM document"):
                self._compare(f"document {name!r}", zlib.crc32(body), crc)
                self._count(_crc_of("document", name, crc))
                ledger.documents[name] = body
        return ledger

    def copied_to(self, target: SealedSegmentWriter) -> Iterator[Row]:
        """Copy every row of the SQLite database to the segment ``target``, yielding each after it is added."""
        sealed_to = self._meta.get("sealed_to", 0)
        for *columns, crc in self._connection.execute(_ROWS):
            row = Row(*columns)
            number, key, value, created, version, lease, kind = row
            header = _ROW_HEADER.pack(number, created, version, lease, kind, len(key))
            self._compare(f"revision {row.revision}", zlib.crc32(value, zlib.crc32(header + key)), crc)
            if number <= sealed_to:
                self._count(crc)
            target.add([row])
            yield row

    def check(self, revision: int) -> None:
        """Raise CorruptLogError if the database's total checksum or commit mark shows that data is missing.

        Call it after reading everything. ``revision`` is the last revision that was read.
        """
        if self._meta.get("seal", _UNSEALED) not in (_UNSEALED, self._total % (1 << 62)):
            raise CorruptLogError(f"{self._path}: rows are missing or were changed: the file is damaged")
        mark = self._path.with_name("state.db.mark")
        content = mark.read_bytes() if mark.exists() else b""
        if len(content) != _MARK.size or zlib.crc32(content[:16]) != _MARK.unpack(content)[2]:
            return
        last_row, changes, _ = _MARK.unpack(content)
        if last_row >> SUB_BITS > revision or changes > self._meta.get("changes", 0):
            raise CorruptLogError(
                f"{self._path} ends with revision {revision}, but more was acknowledged, up to revision "
                f"{last_row >> SUB_BITS}: it is damaged, or older than {mark}. If it was put back on purpose, remove "
                f"that file"
            )

    def _compare(self, what: str, found: int, stored: int) -> None:
        if found != stored:
            raise CorruptLogError(f"{self._path}: the checksum of {what} is wrong: the file is damaged")

    def _count(self, crc: int) -> None:
        self._total += crc + (1 << 32)


def _crc_of(table: str, key: str | int, value: int) -> int:
    return zlib.crc32(f"{table}/{key}={value}".encode())


@contextmanager
def _translated(database: Path) -> Iterator[None]:
    try:
        yield
    except sqlite3.DatabaseError as exc:
        raise CorruptLogError(f"{database}: {exc}") from exc
