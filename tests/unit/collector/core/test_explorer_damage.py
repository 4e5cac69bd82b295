"""A damaged database that several readers meet at once."""

import logging
import sqlite3
from contextlib import closing

from sextant._systems.collector.exporters.explorer.store import Database


def test_it_is_set_aside_only_once(tmp_path):
    path, schema = tmp_path / "lines.db", "CREATE TABLE lines (body)"
    damage = sqlite3.DatabaseError("database disk image is malformed")
    damage.sqlite_errorcode = sqlite3.SQLITE_CORRUPT

    def scan(connection):
        if connection.execute("SELECT count(*) FROM lines").fetchone()[0]:
            raise damage
        return "empty"

    def search(connection):
        connection.execute("SELECT * FROM lines").fetchall()  # takes its snapshot before the other reader runs
        return database.read(scan), scan(connection)

    with closing(Database(path, schema, 1, "", logging.getLogger(__name__))) as database:
        database.read(scan)
        with closing(sqlite3.connect(path)) as writer, writer:
            writer.execute("INSERT INTO lines VALUES ('damaged')")
        original = path.stat().st_ino
        assert database.read(search) == ("empty", "empty")
        assert path.with_suffix(".damaged").stat().st_ino == original
