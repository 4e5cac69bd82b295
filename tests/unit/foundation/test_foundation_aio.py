"""Writes that Linux carries out by itself, to real files; skipped where the system has none."""

import errno
import mmap
import os
import resource
import select
from pathlib import Path

import pytest

from sextant._shared.foundation.linux import aio
from sextant._shared.foundation.linux.aio import PAGE_BYTES, DurableWriter

MOST_BYTES = 64 * PAGE_BYTES


def new_writer():
    try:
        return DurableWriter(MOST_BYTES)
    except OSError as exc:
        pytest.skip(f"this system has no such writes: {exc}")


@pytest.fixture
def writer():
    writer = new_writer()
    yield writer
    writer.close()


@pytest.fixture
def file(tmp_path):
    """A descriptor of a file full of ones, past the cache."""
    path = tmp_path / "file"
    path.write_bytes(b"\1" * 2 * MOST_BYTES)
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_DIRECT)
    except OSError as exc:
        pytest.skip(f"the file system of {tmp_path} has no direct writes: {exc}")
    yield descriptor
    os.close(descriptor)


def ended(writer, seconds=20.0):
    return bool(select.select([writer.descriptor], [], [], seconds)[0])


def held():
    """What a process may leak of this: contexts, of which a system has few, and descriptors."""
    return Path("/proc/self/maps").read_text().count("[aio]"), len(list(Path("/proc/self/fd").iterdir()))


@pytest.mark.parametrize("sizes", [(1,), (PAGE_BYTES,), (100, PAGE_BYTES), (3000, 0, 9000), (MOST_BYTES - 5, 5)])
def test_pieces_come_one_after_another_with_zeros_up_to_the_page(writer, file, tmp_path, sizes):
    expected = bytearray((tmp_path / "file").read_bytes())
    for offset in (MOST_BYTES, 0, PAGE_BYTES):
        pieces = [os.urandom(size) for size in sizes]
        writer.begin(file, pieces, offset)
        assert ended(writer)
        writer.finish()
        assert not ended(writer, 0)
        pages = -(-sum(sizes) // PAGE_BYTES) * PAGE_BYTES
        expected[offset : offset + pages] = b"".join(pieces).ljust(pages, b"\0")
        assert (tmp_path / "file").read_bytes() == expected


def test_a_failure_is_told_at_its_end_and_the_next_write_is_another(writer, file, tmp_path):
    writer.begin(file, [b"not at a page"], 7)
    assert ended(writer)
    with pytest.raises(OSError, match="Invalid argument"):
        writer.finish()
    writer.begin(file, [b"good"], 0)
    assert ended(writer)
    writer.finish()
    assert (tmp_path / "file").read_bytes().startswith(b"good\0")


def test_what_cannot_begin_says_so(writer):
    with pytest.raises(OSError, match="Bad file descriptor"):
        writer.begin(1 << 20, [b"nowhere"], 0)
    assert not ended(writer, 0)


def test_whoever_closes_waits_for_what_was_begun(file, tmp_path):
    """Its lock is given back next: nothing may be written after that."""
    for number in range(20):
        writer = new_writer()
        content = bytes([number + 2]) * MOST_BYTES
        writer.begin(file, [content], 0)
        writer.close()
        writer.close()
        assert (tmp_path / "file").read_bytes()[:MOST_BYTES] == content


def test_a_write_goes_on_when_its_writer_is_forgotten(file, tmp_path):
    """The system keeps the memory it writes from, whoever gets the address next."""
    for number in range(20):
        writer = new_writer()
        content = bytes([number + 2]) * MOST_BYTES
        writer.begin(file, [content], 0)
        told = writer.descriptor
        del writer
        others = [mmap.mmap(-1, MOST_BYTES) for _ in range(4)]
        for other in others:
            other.write(b"\xff" * MOST_BYTES)
        assert select.select([told], [], [], 20)[0]
        os.close(told)
        assert (tmp_path / "file").read_bytes()[:MOST_BYTES] == content


def test_nothing_is_left_of_a_writer(writer):
    before = held()
    for _ in range(10):
        DurableWriter(PAGE_BYTES).close()
    assert held() == before
    assert writer.most_bytes == MOST_BYTES


def test_other_machines_are_refused(monkeypatch):
    monkeypatch.setattr(aio.platform, "machine", lambda: "s390x")
    with pytest.raises(OSError, match="not implemented"):
        DurableWriter(MOST_BYTES)


def test_nothing_is_left_where_the_system_refuses(monkeypatch):
    """A container's profile may, or nobody may have more of them."""
    before = held()
    no_such_call = 100_000
    monkeypatch.setitem(aio._CALLS, aio.platform.machine(), (no_such_call,) * 4)
    for _ in range(5):
        with pytest.raises(OSError, match="not implemented"):
            DurableWriter(MOST_BYTES)
    assert held() == before


def test_nothing_is_left_without_descriptors(writer):
    before = held()
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        with pytest.raises(OSError, match="Too many open files") as raised:
            DurableWriter(MOST_BYTES)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert raised.value.errno == errno.EMFILE
    assert held() == before
    assert writer.descriptor >= 0
