"""A store whose log was an SQLite database, made here as older versions made it, goes on with everything in it."""

import shutil
import sqlite3
import struct
import subprocess
import sys
import zlib
from contextlib import closing

import pytest

from sextant._shared.foundation.files.atomic import LockFile, LockHeldError
from sextant._systems.etcd.engine import KeyValue, PutRequest, RangeRequest, WatchRequest
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.local import FileLog

TABLES = """
CREATE TABLE log(id INTEGER PRIMARY KEY, key BLOB NOT NULL, value BLOB NOT NULL, create_rev INTEGER NOT NULL,
  version INTEGER NOT NULL, lease INTEGER NOT NULL, kind INTEGER NOT NULL, crc INTEGER NOT NULL) STRICT;
CREATE TABLE lease(id INTEGER PRIMARY KEY, ttl INTEGER NOT NULL) STRICT;
CREATE TABLE meta(k TEXT PRIMARY KEY, v INTEGER NOT NULL) STRICT;
"""
DOCUMENTS = "CREATE TABLE document(name TEXT PRIMARY KEY, body BLOB NOT NULL, crc INTEGER NOT NULL) STRICT;"
# id, key, value, create revision, version, lease, kind
ROWS = [
    (2 << 12, b"a", b"1", 2, 1, 0, 0),
    (3 << 12, b"b", b"2", 3, 1, 77, 0),
    (3 << 12 | 1, b"c\xff", b"", 3, 1, 0, 0),
    (4 << 12, b"a", b"x" * 20_000, 2, 2, 0, 0),
    (5 << 12, b"b", b"", 0, 0, 0, 1),
]
META = {"cluster_id": 11, "member_id": 22, "compact_revision": 3}
LAST_ROW = ROWS[-1][0]


def crc_of(row):
    number, key, value, created, version, lease, kind = row
    return zlib.crc32(struct.pack("<6q", number, created, version, lease, kind, len(key)) + key + value)


def sum_of(schema):
    small = [f"meta/{key}={value}" for key, value in {**META, "schema": schema}.items()]
    small += ["lease/77=600", f"document/auth={zlib.crc32(b'{}')}"]
    crcs = [zlib.crc32(text.encode()) for text in small] + [crc_of(row) for row in ROWS]
    return sum(crc + (1 << 32) for crc in crcs) % (1 << 62)


def make_older(directory, schema=3):
    """Write the files of a store that was closed, and return the path of its database."""
    directory.mkdir(exist_ok=True)
    path = directory / "state.db"
    meta = {**META, "schema": schema}
    if schema > 2:
        meta |= {"seal": sum_of(schema), "sealed_to": LAST_ROW, "changes": 4}
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute("PRAGMA journal_mode=WAL")
        connection.executescript(TABLES + (DOCUMENTS if schema > 1 else ""))
        connection.executemany("INSERT INTO log VALUES(?, ?, ?, ?, ?, ?, ?, ?)", [(*row, crc_of(row)) for row in ROWS])
        connection.execute("INSERT INTO lease VALUES(77, 600)")
        connection.executemany("INSERT INTO meta VALUES(?, ?)", meta.items())
        if schema > 1:
            connection.execute("INSERT INTO document VALUES('auth', ?, ?)", (b"{}", zlib.crc32(b"{}")))
    mark(directory, LAST_ROW, 4 if schema > 2 else 0)
    (directory / "state.db.lock").touch()
    return path


def mark(directory, last_row, changes):
    content = struct.pack("<qq", last_row, changes)
    (directory / "state.db.mark").write_bytes(content + zlib.crc32(content).to_bytes(4, "little"))


def contents(directory):
    """Everything in the store of ``directory``, which is opened for it."""
    log = FileLog(directory)
    log.open()
    try:
        return [tuple(row) for row in log.rows()], log.leases(), dict(log.meta()), dict(log.documents())
    finally:
        log.close()


@pytest.mark.parametrize("schema", [1, 2, 3])
def test_everything_is_taken_over(tmp_path, schema):
    make_older(tmp_path, schema)
    expected = (ROWS, [(77, 600)], META, {"auth": b"{}"} if schema > 1 else {})
    assert contents(tmp_path) == expected
    assert contents(tmp_path) == expected
    names = {path.name for path in tmp_path.iterdir()}
    assert names - {"00000001.log", "00000002.log", "00000003.log"} == {"lock", "state.db.old"}
    with closing(sqlite3.connect(tmp_path / "state.db.old")) as connection:
        assert connection.execute("SELECT count(*) FROM log").fetchone() == (len(ROWS),)


async def test_revisions_and_watches_go_on(tmp_path, open_store):
    make_older(tmp_path / "store")
    async with open_store() as store:
        found = await store.range(RangeRequest(b"\0", b"\0"))
        assert found.revision == 5
        assert found.kvs == [KeyValue(b"a", b"x" * 20_000, 2, 4, 2, 0), KeyValue(b"c\xff", b"", 3, 3, 1, 0)]
        assert (await store.put(PutRequest(b"d", b"3"))).revision == 6
        watch = await store.watch(WatchRequest(b"\0", b"\0", 4))
        seen = []
        while len(seen) < 3:
            seen += [event.kv.key for event in (await watch.next()).events]
        assert seen == [b"a", b"b", b"d"]


# dies at the N-th touch of a file, for every N, and lets another process see what there is then
CRASHING = """
import itertools, os, shutil, sys
from pathlib import Path
from sextant._systems.etcd.disk import sqlite_upgrade
from sextant._systems.etcd.local import FileLog

source, place = Path(sys.argv[1]), Path(sys.argv[2])
TOUCHES = {"open", "os.rename", "os.remove", "os.truncate", "sqlite3.connect", "fcntl.flock"}

def open_log(left):
    def count(event, _):
        nonlocal left
        left -= event in TOUCHES
        if left == 0:
            os._exit(9)
    sys.addaudithook(count)
    FileLog(place).open()
    os._exit(0)

for step in itertools.count(1):
    shutil.copytree(source, place)
    child = os.fork() or open_log(step)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    log = FileLog(place)
    was_renamed = not (place / "state.db").exists()
    log.open()
    rows = [tuple(row) for row in log.rows()]
    print(status, was_renamed, len(rows), hash(tuple(rows)), log.leases(), log.meta()["cluster_id"])
    log.close()
    shutil.rmtree(place)
    if status == 0:
        break
"""


@pytest.mark.slow
def test_a_crash_at_any_moment_leaves_a_whole_store(tmp_path):
    make_older(tmp_path / "older")
    script = [sys.executable, "-c", CRASHING, tmp_path / "older", tmp_path / "store"]
    done = subprocess.run(script, capture_output=True, text=True, check=False, timeout=50)
    lines = done.stdout.splitlines()
    assert done.returncode == 0, done.stderr
    assert len(lines) > 10
    assert {line.split()[1] for line in lines[:-1]} == {"False", "True"}, "it died before and after the change"
    assert len({line.split(maxsplit=2)[2] for line in lines}) == 1, done.stdout


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        ("UPDATE log SET value = x'32' WHERE id = 8192", "checksum of revision 2 is wrong"),
        ("UPDATE document SET body = x'32'", "checksum of document 'auth' is wrong"),
        ("DELETE FROM log WHERE id = 8192", "rows are missing or were changed"),
        ("UPDATE lease SET ttl = 601", "rows are missing or were changed"),
        ("DELETE FROM log WHERE id = 16384", "revision 4 is missing"),
        ("DELETE FROM log WHERE id >= 16384; UPDATE meta SET v = -1 WHERE k = 'seal'", "more was acknowledged"),
        ("UPDATE meta SET v = 3 WHERE k = 'changes'", "more was acknowledged"),
        ("UPDATE meta SET v = 4 WHERE k = 'schema'", "schema version 4"),
        ("DROP TABLE meta", "no such table: meta"),
    ],
)
def test_what_is_damaged_stays_as_it_is(tmp_path, damage, message):
    path = make_older(tmp_path)
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript(damage)
    before = path.read_bytes()
    with pytest.raises(CorruptLogError, match=message):
        FileLog(tmp_path).open()
    assert path.read_bytes() == before
    assert list(tmp_path.glob("0*")) == []


def test_a_damaged_write_ahead_log_is_refused_and_kept(tmp_path):
    path = make_older(tmp_path / "running")
    copy = tmp_path / "killed"
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA wal_autocheckpoint=0")
        connection.execute("UPDATE meta SET v = -1 WHERE k = 'seal'")
        for revision in range(6, 20):
            row = (revision << 12, b"a", b"y", 2, revision - 3, 0, 0)
            connection.execute("INSERT INTO log VALUES(?, ?, ?, ?, ?, ?, ?, ?)", (*row, crc_of(row)))
            connection.commit()
        mark(tmp_path / "running", 19 << 12, 4)
        shutil.copytree(tmp_path / "running", copy)
    whole = (copy / "state.db-wal").read_bytes()
    damaged = bytearray(whole)
    damaged[len(whole) // 2] ^= 1
    (copy / "state.db-wal").write_bytes(damaged)
    for _ in range(2):
        with pytest.raises(CorruptLogError, match="up to revision 19"):
            FileLog(copy).open()
        assert (copy / "state.db-wal").read_bytes() == damaged
    (copy / "state.db-wal").write_bytes(whole)
    assert len(contents(copy)[0]) == len(ROWS) + 14


def test_neither_of_two_stores_is_chosen(tmp_path):
    contents(tmp_path)
    make_older(tmp_path)
    with pytest.raises(CorruptLogError, match="holds two stores"):
        FileLog(tmp_path).open()


def test_an_older_takeover_is_not_overwritten(tmp_path):
    make_older(tmp_path)
    (tmp_path / "state.db.old").write_text("precious")
    with pytest.raises(CorruptLogError, match="move that file away"):
        FileLog(tmp_path).open()
    assert (tmp_path / "state.db.old").read_text() == "precious"


def test_a_running_older_program_keeps_its_store(tmp_path):
    make_older(tmp_path)
    with LockFile(tmp_path / "state.db.lock"), pytest.raises(LockHeldError, match="lock is locked by"):
        FileLog(tmp_path).open()
    assert (tmp_path / "state.db").exists()
