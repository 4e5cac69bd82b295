"""Bulk work takes turns in one queue and gives way to small requests. Time is counted, not measured."""

import asyncio
import threading
from functools import cached_property

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.concurrency import timeslices
from sextant._shared.foundation.concurrency.timeslices import (
    SLICE_SECONDS,
    TimeSlice,
    checkpoint,
    run_in_slices,
    urgent,
)
from sextant._tools.simulation.settling import monitoring_tasks
from tests.support import event_loops

CLOCK = SystemClock()


class Processor:
    """Time that passes only by work, and the names of who worked."""

    def __init__(self):
        self.seconds, self.log = 0.0, []

    def work(self, name, slices=1.01):
        self.seconds += slices * SLICE_SECONDS
        self.log.append(name)

    async def bulk(self, name, steps):
        piece = TimeSlice()
        await piece.wait()
        for _ in range(steps):
            self.work(name)
            await piece.next()

    async def request(self, iterations, slices):
        for _ in range(iterations):
            self.work("request", slices)
            await CLOCK.sleep(0)


@pytest.fixture
def processor(monkeypatch):
    processor = Processor()
    monkeypatch.setattr(timeslices, "perf_counter", lambda: processor.seconds)
    return processor


def test_work_within_its_first_slice_does_not_yield(processor):
    on_virtual_time = TimeSlice(VirtualClock())
    processor.work("earlier")
    for work in (TimeSlice().next(), run_in_slices(checkpoint, is_repeatable=True), on_virtual_time.next()):
        with pytest.raises(StopIteration):
            work.send(None)


@pytest.mark.parametrize("new_loop", event_loops.FACTORIES.values(), ids=list(event_loops.FACTORIES))
def test_a_request_of_many_iterations_overtakes_a_hundred_jobs_which_take_turns(processor, new_loop):
    async def main():
        jobs = asyncio.gather(*(processor.bulk(number, 3) for number in range(100)))
        while len(processor.log) < 150:
            await CLOCK.sleep(0)
        await processor.request(15, 0.1)
        assert processor.log[-15:] == ["request"] * 15
        await jobs

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())
    assert [name for name in processor.log if name != "request"] == list(range(100)) * 3


@pytest.mark.parametrize("slices", [0.1, 10])
async def test_bulk_work_keeps_a_share_of_a_busy_loop(processor, slices):
    job = asyncio.create_task(processor.bulk("bulk", 10_000))
    await processor.request(200, slices)
    job.cancel()
    assert 0.25 < processor.log.count("bulk") * SLICE_SECONDS / processor.seconds < 0.55


@pytest.mark.parametrize("iterations", range(1, 10))
async def test_cancelled_jobs_leave_the_queue(processor, iterations):
    *cancelled, last = (asyncio.create_task(processor.bulk(name, 5)) for name in "abc")
    await processor.request(iterations, 0)
    for job in cancelled:
        job.cancel()
    await last
    assert processor.log.count("c") == 5


async def test_a_simulation_with_queued_work_is_not_idle(processor):
    with monitoring_tasks() as tasks:
        jobs = asyncio.gather(processor.bulk("a", 20), processor.bulk("b", 20))
        while not await tasks.is_quiet():
            pass
        assert jobs.done()


@pytest.mark.parametrize(("is_repeatable", "steps"), [(True, [0, 0, 1, 2]), (False, [0, 1, 2])])
async def test_a_function_is_suspended_at_its_checkpoints(processor, is_repeatable, steps):
    def function():
        for step in range(3):
            processor.work(step)
            asyncio.get_running_loop().call_soon(processor.log.append, "other")
            checkpoint()
        return "result"

    assert await run_in_slices(function, is_repeatable=is_repeatable) == "result"
    assert processor.log == [entry for step in steps for entry in (step, "other")]


async def test_cancellation_unwinds_the_function_and_ends_its_thread(processor):
    def function():
        try:
            while True:
                processor.work("step")
                checkpoint()
        finally:
            checkpoint()
            processor.log.append(threading.current_thread())

    job = asyncio.create_task(run_in_slices(function, is_repeatable=False))
    await CLOCK.sleep(0)
    job.cancel()
    with pytest.raises(asyncio.CancelledError):
        await job
    assert not processor.log[-1].is_alive()


@pytest.mark.parametrize("is_repeatable", [True, False])
async def test_threads_are_bounded_and_every_job_ends(processor, is_repeatable):
    def function():
        for _ in range(3):
            processor.work(sum(thread.name.startswith("timeslices") for thread in threading.enumerate()))
            checkpoint()
        return "result"

    jobs = [asyncio.create_task(run_in_slices(function, is_repeatable=is_repeatable)) for _ in range(100)]
    await CLOCK.sleep(0)
    for job in jobs[::2]:  # some have a thread, and some wait for one
        job.cancel()
    assert await asyncio.gather(*jobs[1::2]) == ["result"] * 50
    assert 1 < max(processor.log) <= timeslices.MAX_THREADS


async def test_urgent_work_does_not_wait_for_a_thread(processor):
    def until_urgent_work_is_done():
        while "urgent" not in processor.log:
            processor.work("bulk")
            checkpoint()

    jobs = asyncio.gather(*(run_in_slices(until_urgent_work_is_done, is_repeatable=False) for _ in range(40)))
    await CLOCK.sleep(0)
    with urgent():
        await run_in_slices(lambda: processor.work("urgent"), is_repeatable=False)
    await jobs
    assert processor.log.index("urgent") == timeslices.MAX_THREADS


async def test_a_function_is_not_suspended_within_a_cached_property(processor):
    class Table:
        @cached_property
        def index(self):
            processor.work("locked")
            checkpoint()
            processor.work("still locked")

    def function():
        assert Table().index is None
        checkpoint()
        processor.work("unlocked")

    asyncio.get_running_loop().call_soon(processor.log.append, "other")
    await run_in_slices(function, is_repeatable=False)
    assert processor.log == ["locked", "still locked", "other", "unlocked"]
