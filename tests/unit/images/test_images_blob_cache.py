"""The cache of blobs that the content stores of test clusters share."""

import errno
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from sextant._shared.images import blob_cache
from sextant._shared.images.blob_cache import CachedContentStore

SIZE = 8192


@pytest.fixture(params=["linked", "copied"])
def cache(request, tmp_path, monkeypatch):
    link = os.link

    def across_file_systems(source, target, **options):
        if not options:
            raise OSError(errno.EXDEV, "another file system")
        link(source, target, **options)

    if request.param == "copied":
        monkeypatch.setattr(os, "link", across_file_systems)
    (tmp_path / "cache").mkdir()
    return tmp_path / "cache"


def store(cache, name):
    return CachedContentStore(cache.with_name(name), cache, 2 * SIZE)


def test_a_store_gets_only_what_it_asks_for_and_keeps_it(cache):
    digest = store(cache, "first").put(b"a" * SIZE)
    second = store(cache, "second")
    assert not second.has(digest)
    assert second.restore(digest, SIZE)
    next(cache.iterdir()).unlink()
    assert second.read(digest) == b"a" * SIZE
    assert not store(cache, "third").restore(digest, SIZE)


def test_a_damaged_blob_is_deleted(cache):
    digest = store(cache, "first").put(b"a" * SIZE)
    next(cache.iterdir()).write_bytes(b"b" * SIZE)
    second = store(cache, "second")
    assert not second.restore(digest, SIZE)
    assert [*cache.iterdir(), *second.ingests.iterdir()] == []


def test_the_least_recently_used_blob_goes_and_an_oversized_one_displaces_none(cache):
    first = store(cache, "first")
    used, unused = first.put(b"a" * SIZE), first.put(b"b" * SIZE)
    for time, digest in enumerate((used, unused)):
        os.utime(cache / first.path(digest).name, (time, time))
    assert store(cache, "second").restore(used, SIZE)
    new = first.put(b"c" * SIZE)
    first.put(b"d" * 3 * SIZE)
    assert {f"sha256:{path.name}" for path in cache.iterdir()} == {used, new}


def test_concurrent_stores_keep_the_limit(cache, caplog):
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda number: store(cache, str(number)).put(bytes([number % 5]) * SIZE), range(16)))
    assert [path.stat().st_size for path in cache.iterdir()] == [SIZE, SIZE]
    assert not caplog.records


@pytest.mark.parametrize("cache", ["copied"], indirect=True)
def test_a_broken_copy_leaves_no_file_and_fails_no_pull(cache, monkeypatch):
    def fill_disk(_source, target):
        target.write(b"a")
        assert not any(cache.iterdir()), "a kill at this moment would leave it"
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(blob_cache.shutil, "copyfileobj", fill_disk)
    first = store(cache, "first")
    assert first.has(first.put(b"a" * SIZE))
    assert not any(cache.iterdir())
