"""SQLite databases and their logs, which are recognised by their headers: https://www.sqlite.org/fileformat.html."""

import contextlib
import os
import sqlite3
import tempfile
from collections.abc import Mapping
from pathlib import Path

from sextant._tools.project.errors import DevError

HEADER = b"SQLite format 3\0"
_WRITE_AHEAD_LOG = "-wal"
_JOURNAL = "-journal"
_INDEX = "-shm"
LOG_SUFFIXES = (_WRITE_AHEAD_LOG, _JOURNAL)
SUFFIXES = (*LOG_SUFFIXES, _INDEX)
_JOURNAL_MAGIC = bytes.fromhex("d9d505f920a163d7")
_INDEX_VERSION = 3007000
_MAGICS = {
    _WRITE_AHEAD_LOG: (bytes.fromhex("377f0682"), bytes.fromhex("377f0683")),
    _JOURNAL: (_JOURNAL_MAGIC,),
    _INDEX: (_INDEX_VERSION.to_bytes(4, "little"), _INDEX_VERSION.to_bytes(4, "big")),
}


def is_part(name: str, suffix: str, headers: Mapping[str, bytes]) -> bool:
    """Whether the file ``name + suffix`` is a log of the database ``name``, or the index of its log."""
    if (header := headers.get(name + suffix)) is None:
        return False
    is_blank = not any(header[: len(_JOURNAL_MAGIC)])  # as between transactions, and before a journal's first sync
    return header.startswith(_MAGICS[suffix]) or (is_blank and headers.get(name) == HEADER)


def with_logs(headers: Mapping[str, bytes]) -> dict[str, list[str]]:
    """Group files so that each database is with its logs. A log's index is left out, as SQLite rebuilds it."""
    groups = {}
    parts: set[str] = set()
    for name in sorted(headers):
        if name not in parts:
            parts.update(name + suffix for suffix in SUFFIXES if is_part(name, suffix, headers))
            groups[name] = [name, *(name + suffix for suffix in LOG_SUFFIXES if name + suffix in parts)]
    return groups


def is_open(database: Path) -> bool:
    """Whether SQLite would apply a log of this machine to a file that takes the place of ``database``."""
    journal = Path(f"{database}{_JOURNAL}")
    has_journal = os.path.isfile(journal) and journal.stat().st_size > 0  # noqa: PTH113 - its name may be too long
    return has_journal or os.path.lexists(f"{database}{_WRITE_AHEAD_LOG}")


def recovered(database: bytes, logs: Mapping[str, bytes]) -> bytes:
    """Return a database with exactly its committed transactions. ``logs`` are by their suffixes."""
    if logs.get(_JOURNAL, b"").endswith(_JOURNAL_MAGIC):  # it names a super-journal, which SQLite would delete here
        raise DevError("it is in a transaction over several databases")
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "database")
        file.write_bytes(database)
        for suffix, log in logs.items():
            Path(f"{file}{suffix}").write_bytes(log)
        try:
            with contextlib.closing(sqlite3.connect(file)) as connection:
                connection.execute("PRAGMA schema_version").fetchall()  # the first read rolls a journal back
                connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        except sqlite3.Error as error:
            raise DevError(f"SQLite cannot apply its log: {error}") from error
        return file.read_bytes()
