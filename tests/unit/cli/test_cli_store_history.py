"""``sextant store history``: what a store's files say, as a table and as JSON."""

import base64
import json

import pytest

from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.log import PUT, TOMBSTONE, LogBatch, Row
from sextant._systems.etcd.migration_marker import mark_migrated
from sextant._systems.etcd.mvcc import row_id


@pytest.fixture
def cluster(tmp_path):
    log = FileLog(tmp_path / "store")
    log.open()
    rows = [
        Row(row_id(2, 0), b"/a/x", b"one", 2, 1, 255, PUT),
        Row(row_id(2, 1), b"/b\n\xff", b"", 2, 1, 0, PUT),
        Row(row_id(3, 0), b"/a/x", b"", 0, 0, 0, TOMBSTONE),
    ]
    log.commit(LogBatch(rows=rows[:2]))
    log.commit(LogBatch(rows=rows[2:]))
    log.close()
    return tmp_path


def test_as_a_table(cli, cluster):
    result = cli("store", "history", "--data-dir", cluster)
    assert result.code == 0
    assert [line.split() for line in result.out.splitlines()] == [
        ["REVISION", "PLACE", "KIND", "VERSION", "LEASE", "SIZE", "KEY"],
        ["2", "0", "PUT", "1", "ff", "3", "/a/x"],
        ["2", "1", "PUT", "1", "-", "0", "/b\\n\\\\xff"],
        ["3", "0", "DELETE", "0", "-", "0", "/a/x"],
    ]
    assert cli("store", "history", "--data-dir", cluster / "store").out == result.out


@pytest.mark.parametrize(
    ("options", "places"),
    [
        (["--prefix", "/a"], [(2, 0), (3, 0)]),
        (["--revision", "3"], [(3, 0)]),
        (["--limit", "2"], [(2, 0), (2, 1)]),
        (["--prefix", "/c"], []),
    ],
)
def test_a_part_as_json(cli, cluster, options, places):
    result = cli("store", "history", "--data-dir", cluster, *options, "-o", "json")
    documents = [json.loads(line) for line in result.out.splitlines()]
    assert [(one["kv"]["mod_revision"], one["place"]) for one in documents] == places
    if places[:1] == [(2, 0)]:
        assert documents[0]["type"] == "PUT"
        assert documents[0]["kv"]["lease"] == 255
        assert base64.b64decode(documents[0]["kv"]["value"]) == b"one"


def test_a_store_that_was_migrated_is_said_to_be_stale(cli, cluster):
    before = cli("store", "history", "--data-dir", cluster)
    mark_migrated(cluster / "store", "etcd://127.0.0.1:2379")
    after = cli("store", "history", "--data-dir", cluster)
    assert (before.err, after.code, after.out) == ("", 0, before.out)
    assert "was migrated to etcd://127.0.0.1:2379" in after.err


def test_where_no_store_is(cli, tmp_path):
    result = cli("store", "history", "--data-dir", tmp_path)
    assert (result.code, result.out.count("\n")) == (1, 1)
    assert result.err == f"Error: {tmp_path} holds no log of a store\n"
