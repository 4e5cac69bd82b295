"""Reading a log's files beside the store, or without it."""

import threading

import pytest

from sextant._shared.foundation.platform.files import pwrite
from sextant._systems.etcd.disk import wal
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.log import LogBatch, Row
from sextant._systems.etcd.log_reader import read_rows
from sextant._systems.etcd.mvcc import row_id
from sextant._systems.etcd.snapshot import Snapshot


@pytest.fixture
def small_files(monkeypatch):
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 4000)


@pytest.fixture
def log(tmp_path):
    log = FileLog(tmp_path / "store")
    log.open()
    yield log
    log.close()


def write(log, revisions, size=10):
    for revision in revisions:
        log.commit(LogBatch(rows=[Row(row_id(revision, 0), b"k", bytes(size), 2, revision, 0, 0)]))


def revisions_at(path):
    return [row.revision for row in read_rows(path)]


def test_a_store_a_snapshot_and_what_may_not_be_written(tmp_path, log):
    write(log, range(2, 50))
    expected = list(log.scan())
    assert list(read_rows(tmp_path / "store")) == expected
    snapshot = Snapshot.take(log, tmp_path)
    (tmp_path / "saved").write_bytes(b"".join(snapshot.chunks()))
    snapshot.close()
    assert list(read_rows(tmp_path / "saved")) == expected
    log.close()
    before = {path: (path.read_bytes(), path.stat().st_mtime_ns) for path in (tmp_path / "store").iterdir()}
    assert list(read_rows(tmp_path / "store")) == expected
    assert {path: (path.read_bytes(), path.stat().st_mtime_ns) for path in (tmp_path / "store").iterdir()} == before


@pytest.mark.slow
def test_a_running_store_is_seen_as_it_was_at_one_moment(tmp_path, small_files, log):
    acknowledged = 2
    write(log, [2])

    def keep_writing():
        nonlocal acknowledged
        for revision in range(3, 80):
            write(log, [revision], 1000)
            acknowledged = revision
            if revision % 10 == 0:
                log.defragment()

    writer = threading.Thread(target=keep_writing)
    writer.start()
    try:
        while writer.is_alive():
            newest = acknowledged
            found = revisions_at(tmp_path / "store")
            assert found == list(range(2, len(found) + 2))
            assert found[-1] >= newest
    finally:
        writer.join()
    assert acknowledged == 79


@pytest.mark.parametrize("is_last", [True, False])
def test_damage_is_told_after_what_comes_before(tmp_path, log, is_last):
    write(log, range(2, 12), 1000)
    log.close()
    (path,) = (tmp_path / "store").glob("*.log")
    data = path.read_bytes()
    place = len(data.rstrip(b"\0")) - 5 if is_last else data.index(bytes(900)) + 2000
    with path.open("r+b") as file:
        pwrite(file.fileno(), b"\x01", place)
    rows = read_rows(tmp_path / "store")
    if is_last:
        # as after a crash: nobody need have been told of it
        assert [row.revision for row in rows] == list(range(2, 11))
        return
    assert next(rows).revision == 2
    with pytest.raises(CorruptLogError, match="is damaged at byte"):
        list(rows)


def test_a_missing_file_and_no_store(tmp_path, small_files, log):
    write(log, range(2, 22), 1000)
    log.close()
    sorted((tmp_path / "store").glob("*.log"))[2].unlink()
    with pytest.raises(CorruptLogError, match=r"write \d+ is missing"):
        revisions_at(tmp_path / "store")
    with pytest.raises(CorruptLogError, match="holds no log"):
        revisions_at(tmp_path)
