"""The order of samples, and what histograms say of their neighbours, across heads, blocks and restarts."""

import numpy as np
import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.storage import Refusal, Sample
from sextant._systems.prometheus.promql import Engine
from sextant._systems.prometheus.tsdb import Options
from sextant._systems.prometheus.tsdb.core.options import HOUR

from .samples import START, layout, named, samples

A, B, C = layout("a", "b", "c")


def counted(time, count):
    return Sample(A, START + time, Histogram(count=float(count), positive={0: float(count)}))


def resets(storage):
    return Engine().instant("resets(requests_total[1m])", storage, START + 100).values[0, 0]


@pytest.mark.parametrize("has_block", [False, True])
async def test_a_late_histogram_shows_a_reset(open_storage, has_block):
    async with open_storage(Options(out_of_order_window=HOUR)) as storage:
        storage.append([counted(0, 1), counted(20, 5)])
        if has_block:
            await storage.write_blocks()
        assert not storage.append([counted(10, 9)])
        assert resets(storage) == 1
        await storage.write_blocks()
        assert resets(storage) == 1


@pytest.mark.parametrize("has_block", [False, True])
async def test_a_reset_outlives_the_deletion_of_its_first_sample(storage, has_block):
    storage.append([counted(0, 9)])
    if has_block:
        await storage.write_blocks()
    storage.append([counted(10, 1), counted(20, 5)])
    await storage.delete([named("requests_total")], START + 10, START + 10)
    assert resets(storage) == 1
    await storage.write_blocks()
    assert resets(storage) == 1


async def test_order_holds_across_heads_blocks_and_restarts(open_storage):
    def check(storage, time):
        assert not storage.append([counted(50, 1), Sample(B, START + 50, 1.0), Sample(C, START + time, 1.0)])
        wrong = [counted(50, 2), Sample(B, START + 50, 2.0), counted(40, 1), Sample(B, START + 40, 1.0)]
        assert [why for _, why in storage.append(wrong)] == [Refusal.DUPLICATE] * 2 + [Refusal.OUT_OF_ORDER] * 2
        assert samples(storage, named("requests_total", instance="b")) == {B: [(START + 50, 1.0)]}

    async with open_storage() as storage:
        check(storage, 1)
        storage._compactor.turn()
        check(storage, 2)
        await storage.write_blocks()
        check(storage, 3)
    async with open_storage() as storage:
        check(storage, 4)


async def test_a_late_sample_at_the_end_of_a_request_is_not_the_newest(open_storage):
    async with open_storage(Options(out_of_order_window=HOUR)) as storage:
        assert not storage.append([Sample(B, START + 50, 1.0), Sample(B, START, 1.0)])
        assert [why for _, why in storage.append([Sample(B, START + 50, 2.0)])] == [Refusal.DUPLICATE]


async def test_a_young_storage_is_not_taken_for_complete(storage):
    assert storage.complete_since() > 2 * START
    storage.append([counted(0, 1)])
    assert storage.complete_since() == START + 4 * HOUR


async def test_ingestion_follows_a_clock_that_is_set_back_and_deletes_nothing(open_storage):
    later = START + 3 * HOUR
    async with open_storage(Options(max_ahead=HOUR), VirtualClock(START / 1000)) as storage:
        target = storage.target(())
        target.write(Batch(later, (A,), np.array([9.0])))
        storage.append([Sample(B, later, 9.0)])
        assert storage.append([Sample(B, START, 1.0)])
        await storage._follow_clock()
        target.write(Batch(START, (A,), np.array([1.0])))
        assert not storage.append([Sample(B, START, 1.0)])
        await storage.write_blocks()
        assert samples(storage, named("requests_total")) == {series: [(START, 1.0), (later, 9.0)] for series in (A, B)}
