"""An SQLite file that has a format version, and that starts anew if it is damaged."""

import logging
import sqlite3
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import ClassVar, Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import make_dir

_PRAGMAS: Final = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA journal_size_limit = 4194304;"


class VersionedDatabase:
    """A database in WAL mode, for its owner only. Methods block, are thread-safe, and raise the class's ``error``.

    ``schema`` makes an empty file into one of ``version``. A file of another version is left as it is.
    """

    error: ClassVar[type[SextantError]] = SextantError

    def __init__(self, path: Path, schema: str, version: int, logger: logging.Logger) -> None:
        self.path = path
        self.size = 0
        """The bytes in use after the last transaction."""
        self._schema = schema
        self._version = version
        self._logger = logger
        self._lock = threading.Lock()
        self._connection: sqlite3.Connection | None = None

    def transact[T](self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run ``work`` in one transaction. A damaged database is set aside, and an empty one takes its place."""

        def attempt() -> T:
            with self._connected() as connection:
                result = work(connection)
            self.size = used_bytes(connection)
            return result

        with self._lock:
            return self._recovering(attempt, self._set_aside)

    def close(self) -> None:
        with self._lock:
            self._disconnect()

    def _recovering[T](self, attempt: Callable[[], T], set_aside: Callable[[Exception], None]) -> T:
        try:
            try:
                return attempt()
            except sqlite3.DatabaseError as error:
                if getattr(error, "sqlite_errorcode", 0) & 0xFF not in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
                    raise
                set_aside(error)
            return attempt()
        except (sqlite3.Error, OSError) as error:
            raise self.error(f"{self.path}: {error}") from error

    def _set_aside(self, error: Exception) -> None:
        self._disconnect()
        aside = self.path.replace(self.path.with_suffix(".damaged"))
        self._logger.warning("%s is damaged (%s): moved to %s, starting empty", self.path, error, aside.name)

    def _open(self, pragmas: str) -> sqlite3.Connection:
        connection = sqlite3.connect(self.path, check_same_thread=False)
        try:
            connection.executescript(pragmas)
        except sqlite3.Error:
            connection.close()
            raise
        return connection

    def _connected(self) -> sqlite3.Connection:
        if self._connection is None:
            self._prepare()
            self._connection = self._open(_PRAGMAS)
        return self._connection

    def _prepare(self) -> None:
        make_dir(self.path.parent)
        self.path.touch(mode=0o600)
        with closing(self._open("")) as connection:
            version = _pragma(connection, "user_version")
            if version == 0:
                connection.executescript(self._schema)
            elif version != self._version:
                raise self.error(
                    f"{self.path} has format version {version}; this release reads version {self._version}"
                )

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()


def used_bytes(connection: sqlite3.Connection) -> int:
    pages = _pragma(connection, "page_count") - _pragma(connection, "freelist_count")
    return pages * _pragma(connection, "page_size")


def _pragma(connection: sqlite3.Connection, name: str) -> int:
    return int(connection.execute(f"PRAGMA {name}").fetchone()[0])
