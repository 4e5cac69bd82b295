"""From the head to blocks, joined and deleted again: what is stored stays the same until it is to go."""

import weakref
from dataclasses import replace

import numpy as np
import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.tsdb import Options
from sextant._systems.prometheus.tsdb.core.options import DAY, HOUR, MINUTE
from tests.support.waits import until

from .samples import START, layout, named, samples

pytestmark = pytest.mark.slow


def fill(storage, series, times, offset=0.0):
    target = storage.target(())
    for number, time in enumerate(times):
        values = np.arange(len(series)) * 10 + number + offset
        target.write(Batch(time, series, values))


def shown(found):
    """Return samples as a text, in which a NaN equals itself."""
    return str(sorted(found.items(), key=lambda item: item[0]))


def blocks_of(storage):
    return storage._compactor.blocks.all


async def test_blocks_hold_what_the_head_held(open_storage):
    series = layout(*map(str, range(300)))
    histograms = [Histogram(3, float(n), n / 2, 0.001, 1.0, {1: float(n), 70: 1.0}, {-2: 5.0}) for n in range(1, 21)]
    async with open_storage() as storage:
        storage.append([Sample(labels_of({"__name__": "rule"}), START + n, n * 0.1) for n in range(10)])
        fill(storage, series, range(START, START + 4 * HOUR, 120_000))
        target = storage.target((("job", "other"),))
        other = layout("h", "gone", metric="other")
        for n, histogram in enumerate(histograms):
            target.write(Batch(START + n * 1000, other, np.array([0.0, n / 3]), histograms={0: histogram}))
        target.write(Batch(START + 99_000, other[:1], np.array([np.nan]), vanished=other[1:]))
        before = samples(storage)
        await storage.write_blocks()
        assert shown(samples(storage)) == shown(before)
        goes_on = replace(histograms[5], reset_hint=CounterResetHint.NO_RESET)
        assert before[other[0]][5] == (START + 5000, goes_on)
        assert before[other[1]][-1] == (START + 99_000, "stale")
        assert len(blocks_of(storage)) > 1
        part = samples(storage, named("requests_total", instance="7"), START + HOUR, START + 2 * HOUR)
        assert part == {
            series[7]: [(time, value) for time, value in before[series[7]] if time - START in range(HOUR, 2 * HOUR + 1)]
        }
    async with open_storage() as storage:
        assert shown(samples(storage)) == shown(before)
        assert storage.label_values("instance", [named("other")], 0, 1 << 60) == ["gone", "h"]
        assert storage.series([named("other")], 0, 1 << 60) == sorted(other)
        assert storage.label_names([named("rule")], 0, 1 << 60) == ["__name__"]


async def test_blocks_are_joined_when_their_time_is_over(open_storage):
    clock = VirtualClock(START / 1000 + 3 * 86400)
    options = Options(retention_time=0, max_block_duration=DAY)
    series = layout(*map(str, range(20)))
    async with open_storage(options, clock) as storage:
        for start in range(START, START + 2 * DAY, 3 * HOUR):
            fill(storage, series, range(start, start + 3 * HOUR, 5 * MINUTE), offset=start / HOUR)
            await storage.write_blocks()
        before = samples(storage)
        assert {len(found) for found in before.values()} == {2 * 24 * 12}
        metas = [block.meta for block in blocks_of(storage)]
        assert len(metas) < 16
        assert any(meta.end - meta.start > 20 * HOUR for meta in metas)
        assert sum(meta.stats.samples for meta in metas) == 20 * 2 * 24 * 12
    async with open_storage(options, clock) as storage:
        assert samples(storage) == before


async def test_free_memory_is_released_after_a_flush(open_storage, monkeypatch):
    heads_at_trims = []
    monkeypatch.setattr("sextant._systems.prometheus.tsdb.storage.MAINTENANCE_SECONDS", 0.01)
    monkeypatch.setattr("sextant._shared.foundation.memory._TRIM", lambda _pad: heads_at_trims.append(flushed()))
    async with open_storage() as storage:
        flushed = weakref.ref(storage._writer.head)
        fill(storage, layout("a"), range(START, START + HOUR, MINUTE))
        assert samples(storage)  # the selection refers to the head
        await until(lambda: heads_at_trims)
        assert blocks_of(storage)
    assert heads_at_trims == [None]


async def test_what_is_beyond_the_retention_goes(open_storage):
    clock = VirtualClock(START / 1000 + 86400)
    async with open_storage(Options(retention_time=4 * HOUR), clock) as storage:
        fill(storage, layout("a"), range(START, START + 12 * HOUR, 60_000))
        await storage.write_blocks()
        times = [time for found in samples(storage).values() for time, _ in found]
        assert START + 6 * HOUR < min(times) <= START + 8 * HOUR
        before = samples(storage)
    async with open_storage(Options(retention_time=0, retention_percentage=50.0), clock) as storage:
        await storage.write_blocks()
        assert samples(storage) == before
    async with open_storage(Options(retention_time=0, retention_size=1), clock) as storage:
        await storage.write_blocks()
        assert samples(storage) == {}


@pytest.mark.parametrize("is_confirmed", [False, True])
async def test_a_clock_that_jumps_ahead_ages_blocks_only_if_ntp_confirms_it(open_storage, monkeypatch, is_confirmed):
    monkeypatch.setattr("sextant._systems.prometheus.tsdb.compaction.is_confirmed", lambda _now: is_confirmed)
    later, options = START + 700 * DAY, Options(retention_time=8 * HOUR)

    def earlier_times(storage):
        return [time for found in samples(storage).values() for time, _ in found if time < later]

    async with open_storage(options, VirtualClock(later / 1000 + 86400)) as storage:
        fill(storage, layout("a"), range(START, START + 4 * HOUR, MINUTE))
        await storage.write_blocks()
        fill(storage, layout("a"), range(later, later + HOUR, MINUTE))
        await storage.write_blocks()
    async with open_storage(options, VirtualClock(later / 1000 + 86400)) as storage:
        await storage.write_blocks()
        assert len(earlier_times(storage)) == (0 if is_confirmed else 4 * 60)
        fill(storage, layout("a"), range(later + HOUR, later + 9 * HOUR, MINUTE))
        await storage.write_blocks()
        assert not earlier_times(storage), "time with samples counts"


@pytest.mark.parametrize("is_in_blocks", [False, True])
async def test_deleted_samples_stay_deleted(open_storage, is_in_blocks):
    first, second = layout("a", "b")
    async with open_storage() as storage:
        fill(storage, (first, second), range(START, START + 100))
        if is_in_blocks:
            await storage.write_blocks()
        await storage.delete([named("requests_total", instance="a")], START + 10, START + 89)
        expected = [START + n for n in (*range(10), *range(90, 100))]

        def times(storage):
            found = samples(storage)
            assert len(found[second]) == 100
            return [time for time, _ in found[first]]

        assert times(storage) == expected
    async with open_storage() as storage:
        assert times(storage) == expected
        await storage.write_blocks()
        await storage.clean_tombstones()
        assert times(storage) == expected
        assert not any(block.deletions for block in blocks_of(storage))
        assert sum(block.meta.stats.samples for block in blocks_of(storage)) == 120


async def test_a_snapshot_is_a_storage(open_storage):
    series = layout("a", "b")
    async with open_storage() as storage:
        fill(storage, series, range(START, START + 50))
        name = await storage.snapshot()
        before = samples(storage)
        fill(storage, series, range(START + 50, START + 60))
        directory = storage.directory / "snapshots" / name
    async with open_storage(directory=directory) as storage:
        assert samples(storage) == before
