"""The history's SQLite database, bounded in age and size; see ``docs/format/control-plane.md``."""

import logging
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.sqlite import VersionedDatabase, used_bytes
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import Change, FieldChange, Gap
from sextant._systems.kubernetes.apiserver.history.config import HistoryConfig

VERSION: Final = 1
RECORDS_PER_OBJECT: Final = 200
"""How many records one author keeps for one object, in each category."""
MIN_FREE_BYTES: Final = 32 << 20
"""The room on the disk that is left to the store."""
_OBJECT_SHARE: Final = 64
_MAX_GAPS: Final = 100
_ROW_BYTES: Final = 300  # the columns beside the record, and the indexes
_SCHEMA: Final = f"""
PRAGMA auto_vacuum = FULL;
BEGIN;
CREATE TABLE records (
    id TEXT UNIQUE, time REAL, category TEXT, namespace TEXT, api_group TEXT, resource TEXT, kind TEXT, name TEXT,
    user TEXT, size INTEGER, record BLOB
);
CREATE INDEX records_by_time ON records (time);
CREATE INDEX records_by_namespace ON records (namespace, category, time, size);
CREATE INDEX records_by_object ON records (name, namespace, kind, category, user, time, size);
CREATE TABLE gaps (start TEXT, end TEXT, reason TEXT, PRIMARY KEY (start, reason));
CREATE TABLE position (one INTEGER PRIMARY KEY, revision INTEGER, version INTEGER, time TEXT);
PRAGMA user_version = {VERSION};
COMMIT;
"""
_OF_OBJECT: Final = """SELECT rowid, size FROM records
WHERE name = ? AND namespace = ? AND kind = ? AND category = ? AND user = ? ORDER BY time DESC, rowid DESC"""
_LARGEST_SHARE: Final = "SELECT namespace, category, sum(size) FROM records GROUP BY 1, 2 ORDER BY 3 DESC LIMIT 1"

_log = logging.getLogger("sextant.apiserver")


class ArchiveError(SextantError):
    """The archive cannot be opened, read or written."""


class Position(NamedTuple):
    """The last batch that came through a shared store: its key's revision and version, and when it was read."""

    revision: int = 0
    version: int = 0
    time: str = ""


class Row(NamedTuple):
    """An encoded record, with what authorization and paging need."""

    time: float
    rowid: int
    category: str
    namespace: str
    group: str
    resource: str
    name: str
    record: bytes


@dataclass(frozen=True, slots=True)
class Query:
    """Selects records. An empty field selects all; ``group`` counts only with ``kind``."""

    since: float = 0
    until: float = float("inf")
    namespace: str = ""
    group: str = ""
    kind: str = ""
    name: str = ""
    categories: tuple[str, ...] = ("change",)


class Archive(VersionedDatabase):
    """The stored records. Methods block, are thread-safe, and raise ``ArchiveError``."""

    error = ArchiveError

    def __init__(self, config: HistoryConfig, now: Callable[[], float]) -> None:
        super().__init__(config.directory / "history.db", _SCHEMA, VERSION, _log)
        self._config, self._now = config, now

    def append(self, changes: Sequence[Change], gaps: Iterable[Gap] = (), position: Position | None = None) -> None:
        """Store records in one transaction, and evict what exceeds the bounds. A record that is resent is kept once."""
        rows = [_row(change) for change in changes]
        periods = [(gap.start, gap.end, gap.reason) for gap in gaps]

        def insert(connection: sqlite3.Connection) -> None:
            if shutil.disk_usage(self._config.directory).free < MIN_FREE_BYTES:
                raise OSError(f"less than {MIN_FREE_BYTES >> 20} MiB of the disk are free")
            connection.executemany("INSERT OR REPLACE INTO records VALUES (?,?,?,?,?,?,?,?,?,?,?)", rows)
            connection.executemany("INSERT OR REPLACE INTO gaps VALUES (?,?,?)", periods)
            if position:
                connection.execute("INSERT OR REPLACE INTO position VALUES (1,?,?,?)", position)
            for key in {(one.name, one.namespace, one.kind, _category(one), one.user) for one in changes}:
                self._trim(connection, key)
            self._evict(connection)

        self.transact(insert)

    def expire(self) -> None:
        """Delete the records that are older than the retention, and those beyond the size limit."""
        oldest = self._now() - self._config.retention_seconds

        def delete(connection: sqlite3.Connection) -> None:
            connection.execute("DELETE FROM records WHERE time < ?", (oldest,))
            connection.execute(
                "DELETE FROM gaps WHERE end < ? OR rowid NOT IN (SELECT rowid FROM gaps ORDER BY end DESC LIMIT ?)",
                (meta.rfc3339_micro(max(oldest, 0)), _MAX_GAPS),
            )
            self._evict(connection)
            if (damaged := self.path.with_suffix(".damaged")).exists() and damaged.stat().st_mtime < oldest:
                damaged.unlink()

        self.transact(delete)

    def purge(self, query: Query) -> int:
        """Erase the values and messages of the query's objects from the files. Return the number of records."""
        equal = _subject(query)
        statement = "UPDATE records SET record = purged(record) WHERE time <= ?"
        statement += "".join(f" AND {column} = ?" for column in equal)

        def erase(connection: sqlite3.Connection) -> int:
            connection.create_function("purged", 1, _purged)
            count = connection.execute(statement, (query.until, *equal.values())).rowcount
            connection.executescript("PRAGMA temp_store = MEMORY; VACUUM")  # the free space of pages has old copies
            if connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]:
                raise OSError("another program is reading it")
            self.path.with_suffix(".damaged").unlink(missing_ok=True)
            return count

        return self.transact(erase)

    def page(self, query: Query, after: Row | None, limit: int) -> list[Row]:
        """Return up to ``limit`` records, newest first, continuing ``after`` the last row of the previous page."""
        since = max(query.since, self._now() - self._config.retention_seconds)
        equal = _subject(query)
        # Left to itself, SQLite takes the namespace's index and sorts all of its records for each page.
        index = "records_by_object" if query.name else "records_by_time"
        statement = f"""SELECT time, rowid, category, namespace, api_group, resource, name, record
            FROM records INDEXED BY {index}
            WHERE time >= ? AND (time, rowid) < (?, ?) AND category IN ({",".join("?" * len(query.categories))})
            {"".join(f" AND {column} = ?" for column in equal)} ORDER BY time DESC, rowid DESC LIMIT ?"""  # noqa: S608
        end = (after.time, after.rowid) if after else (query.until, 0)
        values = (since, *end, *query.categories, *equal.values(), limit)
        return self.transact(lambda connection: [Row(*row) for row in connection.execute(statement, values)])

    def gaps(self) -> list[Gap]:
        statement = "SELECT start, end, reason FROM gaps ORDER BY start"
        return self.transact(lambda connection: [Gap(*row) for row in connection.execute(statement)])

    def position(self) -> Position:
        statement = "SELECT revision, version, time FROM position"
        return self.transact(lambda connection: Position(*(connection.execute(statement).fetchone() or ())))

    def _trim(self, connection: sqlite3.Connection, key: tuple[str, ...]) -> None:
        """Keep one author's newest records of one object, up to their number and their share of the size."""
        room, surplus = self._config.max_bytes // _OBJECT_SHARE, []
        for index, (rowid, size) in enumerate(connection.execute(_OF_OBJECT, key).fetchall()):
            room -= size
            if index >= RECORDS_PER_OBJECT or (index and room < 0):
                surplus.append((rowid,))
        connection.executemany("DELETE FROM records WHERE rowid = ?", surplus)

    def _evict(self, connection: sqlite3.Connection) -> None:
        """While the database is too large, delete the oldest records of the namespace and category with the most."""
        while used_bytes(connection) > self._config.max_bytes:
            if not (largest := connection.execute(_LARGEST_SHARE).fetchone()):
                return
            due = min(largest[2] // 4, self._config.max_bytes // 20)
            oldest = "SELECT rowid, size FROM records WHERE namespace = ? AND category = ? ORDER BY time LIMIT 20000"
            for rowid, size in connection.execute(oldest, largest[:2]).fetchall():
                connection.execute("DELETE FROM records WHERE rowid = ?", (rowid,))
                if (due := due - size) < 0:
                    break

    def _open(self, pragmas: str) -> sqlite3.Connection:
        return super()._open(f"PRAGMA busy_timeout = 1000; PRAGMA cache_size = -512; {pragmas}")

    def _set_aside(self, error: Exception) -> None:
        """Begin the new archive with a gap for all that the damaged one may have held."""
        super()._set_aside(error)
        now = self._now()
        period = (meta.rfc3339_micro(max(now - self._config.retention_seconds, 0)), meta.rfc3339_micro(now))
        with self._connected() as connection:
            connection.execute("INSERT INTO gaps VALUES (?,?,'the archive was damaged')", period)


def _subject(query: Query) -> dict[str, str]:
    """Return the columns and values that select the query's objects."""
    columns = {"namespace": query.namespace, "kind": query.kind, "name": query.name}
    group = {"api_group": query.group} if query.kind else {}
    return {column: value for column, value in columns.items() if value} | group


def _purged(record: bytes) -> bytes:
    change = msgspec.json.decode(record, type=Change)
    fields = tuple(FieldChange(field.path, field.op, concealed=True) for field in change.fields)
    event = change.event and msgspec.structs.replace(change.event, message="")
    return msgspec.json.encode(msgspec.structs.replace(change, fields=fields, event=event))


def _category(change: Change) -> str:
    return "event" if change.event else "automatic" if change.automatic else "change"


def _row(change: Change) -> tuple[object, ...]:
    record = msgspec.json.encode(change)
    subject = (change.namespace, change.group, change.resource, change.kind, change.name)
    return (change.id, change.unix_time, _category(change), *subject, change.user, len(record) + _ROW_BYTES, record)
