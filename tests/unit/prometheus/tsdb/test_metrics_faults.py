"""What the storage does when its disk or its files fail it."""

import errno
import os
import subprocess

import numpy as np
import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.files.atomic import LockHeldError
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.tsdb import Options, compaction
from sextant._systems.prometheus.tsdb.core.errors import LimitError
from sextant._systems.prometheus.tsdb.disk import blocks
from sextant._systems.prometheus.tsdb.wal.log import TORN
from sextant._tools.testkit.faulty_disk import Fault, FaultKind, FaultyDisk
from tests.support.waits import until

from .samples import START, layout, named, samples


def row(number, series):
    return Batch(START + number * 1000, series, np.arange(len(series)) + number * 1.5)


async def test_a_full_disk_stops_ingest_until_there_is_room(open_storage):
    series = layout("a", "b")
    async with open_storage() as storage:
        target = storage.target(())
        target.write(row(0, series))
        with FaultyDisk(storage.directory / "log", Fault(1, FaultKind.ENOSPC, is_lasting=True)):
            for number in (1, 2):
                with pytest.raises(OSError) as caught:
                    target.write(row(number, series))
                assert caught.value.errno == errno.ENOSPC
                with pytest.raises(OSError):
                    storage.append([Sample(labels_of({"__name__": "rule"}), START, 1.0)])
            assert "No space left on device" in storage.problem
            assert len(samples(storage)[series[0]]) == 1
        target.write(row(3, series))
        storage.append([Sample(labels_of({"__name__": "rule"}), START, 1.0)])
        assert not storage.problem
        before = samples(storage)
        assert [time for time, _ in before[series[0]]] == [START, START + 3000]
    async with open_storage() as storage:
        assert samples(storage) == before
        assert not storage.damages


async def test_a_short_write_leaves_no_half_record(open_storage):
    series = layout("a", "b")
    async with open_storage() as storage:
        target = storage.target(())
        target.write(row(0, series))
        with FaultyDisk(storage.directory / "log", Fault(1, FaultKind.SHORT_WRITE)), pytest.raises(OSError):
            target.write(row(1, series))
        target.write(row(2, series))
        before = samples(storage)
    async with open_storage() as storage:
        assert samples(storage) == before
        assert not storage.damages


async def test_what_may_not_be_durable_goes_to_a_block(open_storage):
    series = layout("a", "b")
    async with open_storage() as storage:
        storage.target(()).write(row(0, series))
        log = storage._writer.log
        with FaultyDisk(storage.directory / "log", Fault(1, FaultKind.EIO)), pytest.raises(OSError):
            log.sync()
        before = samples(storage)
        await storage._compactor.run_once()
        assert not log.path.exists()
        assert len(storage._compactor.blocks.all) == 1
        assert samples(storage) == before


async def write_log(open_storage, rows=64):
    """Write a log and return what it holds, and its path."""
    series = layout(*"abcdef")
    async with open_storage() as storage:
        target = storage.target(())
        for number in range(rows):
            target.write(row(number, series))
        return samples(storage), storage._writer.log.path


async def test_a_torn_log_is_served_up_to_the_tear(open_storage):
    before, path = await write_log(open_storage)
    os.truncate(path, path.stat().st_size - 7)
    async with open_storage() as storage:
        assert [damage.reason for damage in storage.damages] == [TORN]
        assert samples(storage) == {labels: found[:-1] for labels, found in before.items()}


@pytest.mark.parametrize("change", ["flipped", "missing"])
async def test_damage_within_a_log_is_named_and_the_rest_served(open_storage, change):
    before, path = await write_log(open_storage)
    data = bytearray(path.read_bytes())
    middle = len(data) // 2
    if change == "flipped":
        data[middle] ^= 4
    else:
        del data[middle : middle + 20]
    path.write_bytes(data)
    async with open_storage() as storage:
        assert str(path) in str(storage.damages[0])
        assert "cannot be read" in storage.damages[0].reason
        found = samples(storage)
        for labels, expected in before.items():
            assert set(found[labels]) <= set(expected)
            assert len(found[labels]) >= len(expected) - 16
            assert found[labels][-1] == expected[-1]
        await storage.write_blocks()
        assert path.with_suffix(".damaged").exists()


@pytest.mark.slow
async def test_a_damaged_block_is_named_and_the_rest_served(open_storage):
    series = layout(*map(str, range(400)))
    async with open_storage() as storage:
        target = storage.target(())
        for number in range(40):
            target.write(row(number, series))
        before = samples(storage)
        await storage.write_blocks()
        (block,) = storage._compactor.blocks.all
        page = block.pages[1]
    path = block.directory / "samples"
    data = bytearray(path.read_bytes())
    data[int(page["offset"]) + 9] ^= 1
    path.write_bytes(data)
    async with open_storage() as storage:
        found = samples(storage)
        assert len(found) == 400 - int(page["columns"])
        assert all(before[labels] == values for labels, values in found.items())
        samples(storage)
        assert [(damage.path, damage.offset) for damage in storage.damages] == [(str(path), int(page["offset"]))]
    index = block.directory / "series"
    data = bytearray(index.read_bytes())
    data[100] ^= 1
    index.write_bytes(data)
    async with open_storage() as storage:
        assert samples(storage) == {}
        assert "section 'hashes'" in str(storage.damages[0])
        assert index.exists()


async def test_too_many_series_are_refused_and_others_served(open_storage):
    many = [labels_of({"__name__": "exploded", "id": str(number)}) for number in range(1000)]
    async with open_storage(Options(max_target_series=500, max_series=700)) as storage:
        with pytest.raises(LimitError, match="1000 series exceed the limit of 500 for a target"):
            storage.target((("job", "bad"),)).write(Batch(START, many, np.zeros(1000)))
        assert storage.target(()).write(Batch(START, many[:500], np.zeros(500))) == 500
        with pytest.raises(LimitError, match="exceed the limit of 700 series"):
            storage.target(()).write(Batch(START, many[500:], np.zeros(500)))
        good = layout("a", "b")
        storage.target(()).write(Batch(START, good, np.zeros(2)))
        assert len(samples(storage, named("requests_total"))) == 2


async def test_a_directory_has_one_owner(open_storage):
    async with open_storage():
        with pytest.raises(LockHeldError, match="metrics storage"):
            async with open_storage():
                pass


async def test_samples_are_on_the_disk_within_two_seconds(open_storage):
    clock = VirtualClock(START / 1000)
    async with open_storage(clock=clock) as storage:
        storage.target(()).write(row(0, layout("a")))
        log = storage._writer.log
        assert log._synced_size < log.size
        await clock.advance(2)
        await until(lambda: log._synced_size >= log.size)


@pytest.fixture
def small_disk(tmp_path):
    """A file system of 5 MB."""
    place = tmp_path / "small"
    place.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=5m", "tmpfs", place], capture_output=True, check=False
    )
    if mounted.returncode:
        pytest.skip(f"nothing can be mounted here: {mounted.stderr.decode().strip()}")
    yield place
    subprocess.run(["umount", "-l", place], check=True)


@pytest.mark.root
async def test_the_storage_starts_on_a_full_disk_and_serves_what_it_has(open_storage, small_disk):
    series, directory, other = layout("a", "b"), small_disk / "data", small_disk / "others"
    async with open_storage(directory=directory) as storage:
        storage.target(()).write(row(0, series))
        await storage.write_blocks()
        storage.target(()).write(row(1, series))
        before = samples(storage)
    with pytest.raises(OSError, match="No space left"):
        other.write_bytes(bytes(6 << 20))
    async with open_storage(directory=directory) as storage:
        target = storage.target(())
        assert "No space left on device" in storage.problem
        with pytest.raises(OSError, match="No space left"):
            target.write(row(2, series))
        assert samples(storage) == before
        other.unlink()
        await storage.write_blocks()
        assert not storage.problem
        target.write(row(3, series))
    async with open_storage(directory=directory) as storage:
        assert [len(found) for found in samples(storage).values()] == [3, 3]
        assert not storage.damages


@pytest.mark.slow
@pytest.mark.root
async def test_a_disk_that_is_really_full(open_storage, small_disk):
    """What was stored stays, blocks that do not fit wait, and all goes on when there is room."""
    series = layout(*map(str, range(500)))
    rng = np.random.default_rng(3)
    directory = small_disk / "data"
    other = small_disk / "others"
    other.write_bytes(bytes(5 << 19))
    async with open_storage(directory=directory) as storage:
        target = storage.target(())
        stored = 0

        def fill():
            nonlocal stored
            while True:
                target.write(Batch(START + stored * 1000, series, rng.random(500)))
                stored += 1

        with pytest.raises(OSError) as caught:
            fill()
        assert caught.value.errno == errno.ENOSPC
        assert stored > 100
        with pytest.raises(OSError):
            await storage.write_blocks()
        assert "No space left on device" in storage.problem
        before = samples(storage)
        assert {len(found) for found in before.values()} == {stored}
        other.unlink()
        target.write(Batch(START + 9_000_000, series, rng.random(500)))
        await storage.write_blocks()
        assert not storage.problem
        assert {len(found) for found in samples(storage).values()} == {stored + 1}
    async with open_storage(directory=directory) as storage:
        found = samples(storage)
        assert all(found[labels][:-1] == values for labels, values in before.items())


@pytest.mark.slow
async def test_a_head_with_many_ended_series_is_written(open_storage, monkeypatch):
    monkeypatch.setattr(compaction, "CHURN_SERIES", 100)
    clock = VirtualClock(START / 1000)
    async with open_storage(clock=clock) as storage:
        target = storage.target(())
        before = ()
        for number in range(40):
            series = layout(*(f"{number}-{place}" for place in range(10)))
            target.write(Batch(START + number * 1000, series, np.zeros(10), vanished=before))
            before = series
            await clock.advance(15)
            await storage._compactor.run_once()
        assert storage.stats().series < 300
        assert len(samples(storage)) == 400


@pytest.mark.parametrize("place", [0, 8, 13, 22])
async def test_a_flipped_header_loses_nothing_of_a_log(open_storage, place):
    before, path = await write_log(open_storage, rows=3)
    data = bytearray(path.read_bytes())
    data[place] ^= 4
    path.write_bytes(data)
    async with open_storage() as storage:
        assert samples(storage) == before
        assert "header" in storage.damages[0].reason


async def test_a_block_without_its_description_is_named_and_kept(open_storage):
    async with open_storage() as storage:
        storage.target(()).write(row(0, layout("a")))
        await storage.write_blocks()
    (meta,) = storage.directory.glob("blocks/*/meta.json")
    meta.unlink()
    async with open_storage() as storage:
        assert str(meta.parent) in str(storage.damages[0])
        assert meta.with_name("samples").exists()


async def test_a_head_that_does_not_fit_leaves_no_blocks_and_a_durable_log(storage, monkeypatch):
    write = blocks.write_block

    def only_the_first(directory, sources, start, *rest):
        if start > START:
            raise OSError(errno.ENOSPC, "full")
        return write(directory, sources, start, *rest)

    monkeypatch.setattr(blocks, "write_block", only_the_first)
    target, log = storage.target(()), storage._writer.log
    for number in (0, 9000):
        target.write(row(number, layout("a")))
    with pytest.raises(OSError, match="full"):
        await storage.write_blocks()
    async with storage._compactor._maintenance_lock:
        assert not list(storage.directory.glob("blocks/*"))
    assert log._synced_size == log.size


async def test_a_deletion_without_an_end_spares_later_samples(open_storage):
    series = layout("a")
    async with open_storage() as storage:
        target = storage.target(())
        target.write(row(0, series))
        await storage.delete([named("requests_total")], 0, 1 << 60)
        target.write(row(1, series))
    async with open_storage() as storage:
        assert samples(storage) == {series[0]: [(START + 1000, 1.5)]}


async def test_a_series_that_lags_does_not_make_a_block_each_time(storage):
    prompt, late = layout("a", "b")
    for time in range(START, START + 5000, 1000):
        assert not storage.append([Sample(prompt, time, 1.0), Sample(late, time - 2_400_000, 1.0)])
        await storage._compactor.run_once()
    assert storage._writer.head.sample_count == 8


async def test_the_end_of_a_target_spares_series_that_another_goes_on_with(storage):
    series, old = layout("a"), storage.target(())
    old.write(row(0, series))
    storage.target(()).write(row(2, series))
    old.write(Batch(START + 1000, (), np.zeros(0), series))
    assert samples(storage)[series[0]] == [(START, 0.0), (START + 2000, 3.0)]


async def test_a_percentage_takes_the_place_of_the_retention_size(open_storage):
    async with open_storage(Options(retention_size=1, retention_percentage=90.0)) as storage:
        storage.target(()).write(row(0, layout("a")))
        await storage.write_blocks()
        await storage.write_blocks()
        assert len(storage.blocks()) == 1
