"""bbolt's files: read as written, and never anything but an error from a damaged one."""

import random
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.formats.bbolt import Database, DatabaseError, write_database
from sextant._shared.foundation.formats.bbolt.pages import BRANCH, BRANCH_ELEMENT, PAGE

ITEMS = st.dictionaries(st.binary(min_size=1, max_size=50), st.binary(max_size=300), max_size=200)


def write(path, buckets):
    with path.open("wb") as file:
        write_database(file, buckets)
    return path


@pytest.mark.slow
@given(st.dictionaries(st.binary(min_size=1, max_size=20), ITEMS, max_size=4), st.integers(0, 12_000))
def test_what_was_written_is_read(tmp_path_factory, buckets, size):
    buckets[b"large"] = {b"a": b"x" * size, b"b": b""}
    path = write(
        tmp_path_factory.mktemp("bbolt") / "db", {name: sorted(items.items()) for name, items in buckets.items()}
    )
    database = Database(path)
    assert database.buckets == sorted(buckets)
    assert {name: dict(database.items(name)) for name in buckets} == buckets
    assert list(database.items(b"large")) == [(b"a", b"x" * size), (b"b", b"")]
    assert list(database.items(b"not there at all, ever")) == []
    assert database.size == path.stat().st_size


def test_many_keys_need_several_levels(tmp_path):
    items = [(b"%0400d" % number, b"%d" % number) for number in range(3000)]
    database = Database(write(tmp_path / "db", {b"key": items}))
    assert list(database.items(b"key")) == items


@pytest.mark.parametrize("seed", range(300))
def test_a_damaged_file_is_an_error_or_harmless(tmp_path, seed):
    rng = random.Random(seed)
    path = write(tmp_path / "db", {b"key": [(b"%05d" % number, b"v" * 90) for number in range(500)], b"meta": []})
    content = bytearray(path.read_bytes())
    for _ in range(rng.choice([1, 5, 100])):
        # heads of pages decide most
        at = rng.randrange(len(content) // 4096) * 4096 + rng.choice([rng.randrange(40), rng.randrange(4096)])
        content[at] = rng.choice([0, 1, 255, rng.randrange(256)])
    path.write_bytes(content[: rng.choice([len(content), rng.randrange(1, len(content))])])
    with suppress(DatabaseError):
        database = Database(path)
        assert sum(len(list(database.items(name))) for name in database.buckets) < 20_000


def test_pages_in_a_circle(tmp_path):
    items = [(b"%05d" % number, b"v" * 900) for number in range(3000)]
    path = write(tmp_path / "db", {b"key": items})
    content = bytearray(path.read_bytes())
    branches = [at for at in range(0, len(content), 4096) if PAGE.unpack_from(content, at)[1] == BRANCH]
    for at in branches:
        number, _, count, _ = PAGE.unpack_from(content, at)
        for element in range(count):
            place = at + PAGE.size + element * BRANCH_ELEMENT.size
            key, size, _ = BRANCH_ELEMENT.unpack_from(content, place)
            BRANCH_ELEMENT.pack_into(content, place, key, size, number)
    assert branches
    path.write_bytes(content)
    with pytest.raises(DatabaseError, match="leads to page"):
        list(Database(path).items(b"key"))


@pytest.mark.parametrize("content", [b"", b"x", bytes(4096), random.Random(1).randbytes(70_000)], ids=len)
def test_another_file(tmp_path, content):
    (tmp_path / "db").write_bytes(content)
    with pytest.raises(DatabaseError, match=r"db is (empty|not a database of etcd)"):
        Database(tmp_path / "db")
