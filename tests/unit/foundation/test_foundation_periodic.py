"""Periodic tasks keep their timing, and outlast a failed round unless they declare its error fatal."""

import asyncio
import itertools
import logging

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.concurrency.periodic import ERRORS_PER_WINDOW, LOG_WINDOW_SECONDS, every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.exposition import process_lines

LOGGER = logging.getLogger("sextant.test")


@pytest.fixture
async def start(request):
    """Return a function that starts a task with a period of 10 s, and returns its clock, starting times and task."""
    tasks = []

    def start(work, **options):
        clock, starts = VirtualClock(), []

        async def run():
            async for attempt in every(10, request.node.originalname, clock, LOGGER, **options):
                with attempt:
                    starts.append(clock.monotonic())
                    await work(clock)

        tasks.append(asyncio.create_task(run()))
        return clock, starts, tasks[-1]

    yield start
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def raising(errors):
    errors = iter(errors)

    async def work(_clock):
        if error := next(errors, None):
            raise error

    return work


@pytest.mark.parametrize(
    ("options", "duration", "expected"),
    [
        ({}, 3, [10, 23, 36]),
        ({"first_after": 0}, 3, [0, 13, 26, 39]),
        ({"first_after": 2}, 3, [2, 15, 28]),
        ({"is_fixed_rate": True}, 3, [10, 20, 30, 40]),
        ({"is_fixed_rate": True}, 25, [10, 35]),
    ],
)
async def test_rounds_start_on_time(start, options, duration, expected):
    clock, starts, _ = start(lambda clock: clock.sleep(duration), **options)
    await clock.advance(40)
    assert starts == expected


async def test_a_failed_round_is_counted_and_followed_by_the_next(start, request):
    clock, starts, _ = start(raising([OSError("full"), KeyError("bug")]), retry_after=1)
    await clock.advance(25)
    assert starts == [10, 11, 12, 22]
    assert f'sextant_periodic_task_failures_total{{task="{request.node.name}"}} 2' in process_lines()


async def test_an_event_ends_the_pause(start):
    wake = asyncio.Event()

    async def work(_clock):
        wake.clear()

    clock, starts, _ = start(work, wake=wake)
    await clock.advance(4)
    wake.set()
    await clock.advance(0)
    await clock.advance(11)
    assert starts == [4, 14]


async def test_the_same_error_is_logged_once_in_a_window(start, caplog):
    clock, starts, _ = start(raising(OSError("full") for _ in itertools.count()), complaint="nothing is written")
    await clock.advance(LOG_WINDOW_SECONDS)
    assert (len(starts), caplog.messages) == (30, ["nothing is written: full"])
    await clock.advance(10)
    assert len(caplog.messages) == 2


async def test_ever_new_errors_do_not_flood_the_log(start, caplog):
    clock, _, _ = start(raising(OSError(f"file {number}") for number in itertools.count()))
    await clock.advance(LOG_WINDOW_SECONDS)
    assert len(caplog.messages) == ERRORS_PER_WINDOW


async def test_only_a_programming_error_is_logged_with_a_traceback(start, caplog):
    clock, _, _ = start(raising([SextantError("refused"), KeyError("bug")]))
    await clock.advance(20)
    logged = [(record.levelname, bool(record.exc_info)) for record in caplog.records]
    assert logged == [("WARNING", False), ("ERROR", True)]


async def test_a_task_names_the_errors_that_bad_input_causes(start, caplog):
    clock, _, _ = start(raising([ValueError("no key set"), KeyError("bug")]), foreseen=ValueError)
    await clock.advance(20)
    logged = [(record.levelname, bool(record.exc_info)) for record in caplog.records]
    assert logged == [("WARNING", False), ("ERROR", True)]


@pytest.mark.parametrize("error", [SextantError("lost"), ExceptionGroup("several", [OSError(), SextantError("lost")])])
async def test_a_fatal_error_ends_the_task(start, error):
    clock, starts, task = start(raising([OSError("full"), error]), fatal=SextantError)
    await clock.advance(100)
    assert (starts, task.exception()) == ([10, 20], error)


async def test_a_cancellation_ends_the_task_within_a_round(start, caplog):
    clock, _, task = start(lambda clock: clock.sleep(5))
    await clock.advance(12)
    task.cancel()
    await clock.advance(0)
    assert task.cancelled()
    assert not caplog.records
