"""A store whose files changed while nobody looked: it refuses, or shows exactly what was acknowledged.

One thing cannot be told by any means: after a power loss, damage to the very last write from a torn one. SEXTANT_EFFORT
asks for more flips of each kind.
"""

import random
import shutil
import sys
from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.disk import appender, wal
from sextant._systems.etcd.disk.segment import HEADER_BYTES, open_segment
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.local import local_engine
from sextant._tools.testkit.power_loss import SECTOR
from tests.support.effort import scaled

FLIPS = scaled(120)
EVERYTHING = (b"\0", b"\0")

pytestmark = [pytest.mark.slow, pytest.mark.timeout(max(60, FLIPS))]


@pytest.fixture(autouse=True)
def _small_files(monkeypatch):
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 6000)
    monkeypatch.setattr(appender, "ROOM_BYTES", 3000)


@asynccontextmanager
async def opened(directory):
    engine = local_engine(directory, SystemClock())
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            yield engine
        finally:
            await engine.stop()


async def everything_told(engine):
    """All that a client can see: both ends of history, leases, numbers."""
    status = await engine.status()
    revisions = {max(2, status.compact_revision), status.revision}
    states = [(await engine.range(RangeRequest(*EVERYTHING, revision=revision))).kvs for revision in sorted(revisions)]
    leases = [(lease, (await engine.lease_time_to_live(lease, keys=True)).keys) for lease in await engine.leases()]
    return status.revision, status.compact_revision, states, leases, engine.identity, status.alarms


async def live(engine, first=0):
    """A life with everything that a store holds; part of its history is compacted away, and files are rewritten."""
    for lease in (77, 78):
        if lease not in await engine.leases():
            await engine.lease_grant(1000, lease)
    for number in range(first, first + 250):
        await engine.put(PutRequest(b"key/%d" % (number % 90), b"v%d" % number * 60, 77 if number % 9 == 0 else 0))
        if number % 20 == 0:
            await engine.delete_range(DeleteRangeRequest(b"key/%d" % (number % 57)))
    await engine.put(PutRequest(b"big", b"z" * 50_000))
    await engine.put_document("auth", b"{}" * 40)
    await engine.compact((await engine.status()).revision - 20, physical=True)
    await engine.put(PutRequest(b"last", b"one"))


def image_of(directory):
    """The files as they are this moment: what kill -9 leaves."""
    return {path.name: path.read_bytes() for path in directory.iterdir() if path.name != "lock"}


def logs_of(files):
    return sorted(name for name in files if name.endswith(".log"))


def write_files(directory, files):
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    for name, content in files.items():
        (directory / name).write_bytes(content)


@pytest.fixture
async def closed(tmp_path):
    """The files of a store that was stopped in order, and what it told."""
    async with opened(tmp_path / "original") as engine:
        await live(engine)
        told = await everything_told(engine)
    files = image_of(tmp_path / "original")
    assert len(logs_of(files)) > 3
    return files, told


@pytest.fixture
async def killed(tmp_path):
    """The files of a store that was killed, what it told, and what it told one transaction earlier."""
    directory = tmp_path / "original"
    async with opened(directory) as engine:
        await live(engine)
        for number in range(30):
            await engine.put(PutRequest(b"key/%d" % (number % 7), b"w%d" % number * 10))
        before = await everything_told(engine)
        await engine.txn(TxnRequest(success=(PutRequest(b"last", b"two"), PutRequest(b"big", b"w" * 3000))))
        told = await everything_told(engine)
        files = image_of(directory)
    # a thread writes the mark a moment after the answer: the kill comes after that moment
    return files | {"mark": (directory / "mark").read_bytes()}, told, before


async def outcome(directory, files, told):
    write_files(directory, files)
    try:
        async with opened(directory) as engine:
            found = await everything_told(engine)
    except CorruptLogError:
        return "refused"
    return "right" if found == told else found


def flipped(content, place, rng):
    damaged = bytearray(content)
    damaged[place] ^= 1 << rng.randrange(8)
    return bytes(damaged)


def place_in(content, rng):
    """Anywhere, but sometimes in the header."""
    return rng.randrange(HEADER_BYTES if rng.random() < 0.2 else len(content))


def frames_of(path):
    segment = open_segment(Path(path))
    return list(segment.frames(segment.size))


async def test_flips_in_a_closed_store(closed, tmp_path):
    await flip_anywhere("closed", *closed, tmp_path)


async def test_flips_in_a_killed_store(killed, tmp_path):
    await flip_anywhere("killed", *killed[:2], tmp_path)


async def flip_anywhere(state, files, told, tmp_path):
    assert await outcome(tmp_path / "damaged", files, told) == "right"
    rng = random.Random(2)
    outcomes = Counter()
    for _ in range(FLIPS):
        name = rng.choice(logs_of(files))
        place = place_in(files[name], rng)
        found = await outcome(tmp_path / "damaged", files | {name: flipped(files[name], place, rng)}, told)
        assert found in ("refused", "right"), f"a flip at byte {place} of {name} was served as {found}"
        outcomes[found] += 1
    sys.stdout.write(f"{state}: {dict(outcomes)}\n")
    assert outcomes["refused"] > FLIPS // 2
    assert outcomes["right"] > 0


async def test_flips_in_the_newest_file_after_a_power_loss(killed, tmp_path):
    """Without the mark only the last transaction can be lost unnoticed, and then as a whole."""
    files, told, before = killed
    del files["mark"]
    newest = logs_of(files)[-1]
    frames = frames_of(tmp_path / "original" / newest)
    last = frames[-1]
    assert len(frames) > 10
    rng = random.Random(4)
    outcomes = Counter()
    for number in range(FLIPS):
        is_last = number % 4 == 0
        place = rng.randrange(last.start, last.end) if is_last else rng.randrange(last.start)
        damaged = files | {newest: flipped(files[newest], place, rng)}
        found = await outcome(tmp_path / "damaged", damaged, told)
        if is_last and found == before:
            found = "the last transaction dropped"
        assert found in ("refused", "right", "the last transaction dropped"), f"a flip at byte {place}: {found}"
        outcomes[found] += 1
    sys.stdout.write(f"newest file without mark: {dict(outcomes)}\n")
    assert outcomes["refused"] > FLIPS // 2
    assert outcomes["the last transaction dropped"] > 0


async def test_lost_files_are_noticed(killed, tmp_path):
    files, told, _ = killed
    for name in logs_of(files):
        left = {other: content for other, content in files.items() if other != name}
        assert await outcome(tmp_path / "damaged", left, told) == "refused", name
        half = files | {name: files[name][: len(files[name]) // 2]}
        assert await outcome(tmp_path / "damaged", half, told) == "refused", f"half of {name}"
    assert await outcome(tmp_path / "damaged", {"mark": files["mark"]}, told) == "refused"
    del files["mark"]
    assert await outcome(tmp_path / "damaged", files, told) == "right"


async def test_exchanged_files_are_noticed_and_stay(closed, tmp_path):
    files, told = closed
    names = logs_of(files)
    for one in names:
        for other in names:
            if one != other:
                mixed = files | {one: files[other], other: files[one]}
                assert await outcome(tmp_path / "damaged", mixed, told) == "refused", f"{one} and {other}"
                left = image_of(tmp_path / "damaged")
                assert all(left[name] == mixed[name] for name in names[:-1])


async def test_a_file_of_another_store_is_noticed(closed, tmp_path):
    """One that went through the same has the same numbers."""
    files, told = closed
    async with opened(tmp_path / "other") as engine:
        await live(engine)
    others = image_of(tmp_path / "other")
    assert logs_of(others) == logs_of(files)
    for name in logs_of(files):
        assert await outcome(tmp_path / "damaged", files | {name: others[name]}, told) == "refused", name


async def test_an_older_store_is_noticed_and_taken_when_meant(closed, tmp_path):
    files, told = closed
    directory = tmp_path / "original"
    async with opened(directory) as engine:
        await engine.put(PutRequest(b"newer"))
    newest = logs_of(files)[-1]
    (directory / newest).write_bytes(files[newest])
    with pytest.raises(CorruptLogError, match=r"was acknowledged, but the log ends with .*older than .*mark.*remove"):
        async with opened(directory):
            pass
    (directory / "mark").unlink()
    async with opened(directory) as engine:
        assert await everything_told(engine) == told


async def test_old_copies_are_noticed(tmp_path):
    """Of whole files, or of sectors that the disk acknowledged and lost: every checksum is right, it is just old."""
    rng = random.Random(3)
    images = []
    async with opened(tmp_path / "original") as engine:
        for _ in range(12):
            for number in range(40):
                await engine.put(PutRequest(b"key/%d" % rng.randrange(60), b"%d " % number * 60))
            await engine.delete_range(DeleteRangeRequest(b"key/%d" % rng.randrange(60), b"key/9"))
            images.append(image_of(tmp_path / "original"))
            await engine.compact((await engine.status()).revision - 3, physical=True)
        told = await everything_told(engine)
    newer = image_of(tmp_path / "original")
    copies = {(name, old[name]) for old in images for name in logs_of(old) if newer.get(name, old[name]) != old[name]}
    outcomes = Counter()
    for name, old in copies:
        found = await outcome(tmp_path / "damaged", newer | {name: old}, told)
        assert found in ("refused", "right"), name
        outcomes[found] += 1
        new = newer[name]
        for at in rng.sample(range(0, len(new), SECTOR), 3):
            mixed = new[:at] + old[at : at + SECTOR].ljust(min(SECTOR, len(new) - at), b"\0") + new[at + SECTOR :]
            assert await outcome(tmp_path / "damaged", newer | {name: mixed}, told) in ("refused", "right")
    sys.stdout.write(f"old copies: {dict(outcomes)}\n")
    assert outcomes["refused"] > 0
