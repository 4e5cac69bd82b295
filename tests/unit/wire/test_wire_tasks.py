"""Tasks that are used again: what runs in one cannot tell, and leaves nothing behind."""

import asyncio
import contextvars

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.http.tasks import SPARES, WorkerTasks
from tests.support.waits import until

TOPIC = contextvars.ContextVar("TOPIC", default="none")


def from_the_loop(pool, *works):
    """Run ``works`` as a transport does: from a callback, not from a task."""
    loop = asyncio.get_running_loop()
    done = loop.create_future()
    loop.call_soon(lambda: done.set_result([pool.run(work) for work in works]))
    return done


@pytest.fixture
async def pool():
    ends = []
    pool = WorkerTasks(asyncio.get_running_loop(), lambda: ends.append(None))
    pool.ends = ends
    pool.run(SystemClock().sleep(0))
    await until(lambda: ends)
    assert len(ends) == 1
    yield pool
    await pool.close()
    assert not pool.busy


async def note(seen):
    seen.append((asyncio.current_task(), TOPIC.get()))


async def test_work_that_does_not_wait_is_over_at_once_and_shares_a_task(pool):
    seen = []
    assert await from_the_loop(pool, note(seen), note(seen)) == [None, None]
    assert seen[0][0] is seen[1][0]
    assert isinstance(seen[0][0], asyncio.Task)


async def test_work_that_waits_keeps_its_task_to_itself(pool):
    seen, gate = [], asyncio.Event()

    async def wait():
        await note(seen)
        async with asyncio.timeout(10):
            await gate.wait()
        await note(seen)

    first, second, third = await from_the_loop(pool, wait(), wait(), note(seen))
    assert first is not second
    assert third not in {first, second}
    assert pool.busy >= {first, second}
    gate.set()
    while pool.busy:
        await SystemClock().sleep(0)
    tasks = [task for task, _ in seen]
    assert tasks.count(first) == tasks.count(second) == 2


async def test_context_variables_do_not_pass_from_work_to_work(pool):
    async def change(seen):
        TOPIC.set("changed")
        await note(seen)
        await SystemClock().sleep(0)
        await note(seen)

    seen = []
    await from_the_loop(pool, change(seen))
    while pool.busy:
        await SystemClock().sleep(0)
    await from_the_loop(pool, note(seen))
    while pool.busy:
        await SystemClock().sleep(0)
    assert [topic for _, topic in seen] == ["changed", "changed", "none"]


async def test_a_cancellation_that_was_swallowed_does_not_reach_the_next_work(pool):
    async def swallow():
        asyncio.current_task().cancel()
        try:
            await SystemClock().sleep(0)
        except asyncio.CancelledError:
            return

    async def look(seen):
        seen.append(asyncio.current_task().cancelling())

    seen = []
    await from_the_loop(pool, swallow())
    while pool.busy:
        await SystemClock().sleep(0)
    await from_the_loop(pool, look(seen))
    while pool.busy:
        await SystemClock().sleep(0)
    assert seen == [0]


async def test_a_cancellation_for_which_no_wait_is_left_costs_the_task_only(pool):
    async def cancel_and_return():
        asyncio.current_task().cancel()

    seen = []
    assert await from_the_loop(pool, cancel_and_return(), note(seen), note(seen))
    while pool.busy:
        await SystemClock().sleep(0)
    assert len(seen) == 2


async def test_from_within_a_task_work_begins_later(pool):
    seen = []
    task = pool.run(note(seen))
    assert not seen
    await SystemClock().sleep(0)
    assert [task] == [found for found, _ in seen]


async def test_work_cancelled_before_it_begins_is_closed(pool):
    seen = []
    task = pool.run(note(seen))
    task.cancel()
    await asyncio.wait([task])
    assert not seen


async def test_few_tasks_are_kept_and_none_when_closed(pool):
    gate = asyncio.Event()
    before = len(asyncio.all_tasks())
    for _ in range(SPARES * 2):
        pool.run(gate.wait())
    gate.set()
    while pool.busy:
        await SystemClock().sleep(0)
    await SystemClock().sleep(0)
    assert len(asyncio.all_tasks()) - before == SPARES - 1
    await pool.close()
    assert len(asyncio.all_tasks()) == before - 1
