"""The Docker engine's log reader, detach keys, decompression and list of changes."""

import asyncio
import bz2
import contextlib
import io
import lzma
import random
import shutil
from types import SimpleNamespace

import pytest

from sextant._shared.cri.logs import files
from sextant._shared.foundation.clock import SystemClock
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.files.changes import ADDED, DELETED, MODIFIED, compare
from sextant._systems.containers.docker.files.compression import decompressed
from sextant._systems.containers.docker.streams import logs
from sextant._systems.containers.docker.streams.clients import copy_input, parse_detach_keys
from sextant._systems.containers.runtime.monitor.log import STDOUT, Log


def read(path, run_ended=None, **query):
    return logs.read_log(path, logs.LogQuery((STDOUT,), **query), SystemClock(), run_ended)


async def texts(batches):
    return [text async for batch in batches for _, text in batch]


async def test_tail_across_pieces_and_rotated_files(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "_READ_BYTES", 150)
    source = random.Random(1)
    lines = [b"%d%b\n" % (number, b" " * source.randrange(80)) for number in range(16)]
    with contextlib.closing(Log(str(tmp_path / "log"), 400, 99)) as log:
        for line in lines:
            log.feed(STDOUT, line)
    for tail in range(len(lines) + 2):
        assert await texts(read(tmp_path / "log", tail=tail)) == lines[max(0, len(lines) - tail) :]


async def test_following_through_rotations_misses_nothing(tmp_path):
    ended = asyncio.Event()
    batches = read(tmp_path / "log", ended)
    lines = [b"%d\n" % number for number in range(20)]
    with contextlib.closing(Log(str(tmp_path / "log"), 100, 99)) as log:
        for line in lines:
            log.feed(STDOUT, line)
            assert await anext(batches) == [(STDOUT, line)]
        for line in lines:
            log.feed(STDOUT, line)
    ended.set()
    assert await texts(batches) == lines


async def test_a_single_file_is_replaced_only_by_the_next_entry(tmp_path):
    batches = read(tmp_path / "log", asyncio.Event())
    with contextlib.closing(Log(str(tmp_path / "log"), 100, 1)) as log:
        for number in range(10):
            line = b"%d\n" % number
            log.feed(STDOUT, line)
            assert [path.name for path in tmp_path.iterdir()] == ["log"]
            assert len(await texts(read(tmp_path / "log"))) == number % 3 + 1
            assert await anext(batches) == [(STDOUT, line)]
    await batches.aclose()


async def test_times_are_inclusive_and_damage_is_skipped(tmp_path):
    entries = [b"1970-01-01T00:00:00.00000000%dZ stdout F %d\n" % (time, time) for time in range(1, 5)]
    path = tmp_path / "log"
    path.write_bytes(bytes(300_000) + b"\n" + b"".join(entries) + entries[0][:-1])
    assert await texts(read(path, since=2, until=3)) == [b"2\n", b"3\n"]
    assert await texts(read(path, tail=1, has_timestamps=True)) == [b"1970-01-01T00:00:00.000000004Z 4\n"]


async def test_detach_keys_are_found_however_the_input_is_cut():
    async def copy(pieces, keys):
        incoming, outgoing = asyncio.Queue(), asyncio.Queue()
        for piece in [*pieces, b""]:
            incoming.put_nowait(piece)
        has_detached = await copy_input(SimpleNamespace(read=incoming.get), outgoing.put, keys)
        return b"".join(outgoing.get_nowait() for _ in range(outgoing.qsize())), has_detached

    source = random.Random(2)
    for _ in range(300):
        keys, *pieces = (bytes(source.choices(b"abc", k=source.randint(1, 4))) for _ in range(6))
        before, found, _ = b"".join(pieces).partition(keys)
        assert await copy(pieces, keys) == (before, bool(found))


def test_detach_key_names():
    assert parse_detach_keys("ctrl-p,ctrl-_,DEL,q") == b"\x10\x1f\x7fq"
    assert [parse_detach_keys(text) for text in ("ctrl-1", "a,", "é")] == [None] * 3


@pytest.mark.parametrize("compress", [bz2.compress, lambda data: lzma.compress(data, preset=0)])
def test_concatenated_streams_are_read_in_bounded_pieces(compress):
    packed = compress(bytes(1_100_000)) + compress(b"end")
    pieces = list(decompressed(io.BytesIO(packed)))
    assert b"".join(pieces) == bytes(1_100_000) + b"end"
    assert max(map(len, pieces)) <= 1 << 20
    with pytest.raises(DockerError, match="unexpected EOF"):
        list(decompressed(io.BytesIO(packed[:-5])))


def test_changes_without_an_overlay(tmp_path):
    image, root = tmp_path / "image", tmp_path / "root"
    for name in ("a/same", "a/b/edited", "gone/file"):
        (image / name).parent.mkdir(parents=True, exist_ok=True)
        (image / name).touch()
    shutil.copytree(image, root)
    shutil.rmtree(root / "gone")
    (root / "a/b/edited").write_text("new")
    (root / "link").symlink_to(image)
    (root / ".dockerenv").touch()
    modified = [(path, MODIFIED) for path in ("/a", "/a/b", "/a/b/edited")]
    assert compare(root, [image], None) == [*modified, ("/gone", DELETED), ("/link", ADDED)]
