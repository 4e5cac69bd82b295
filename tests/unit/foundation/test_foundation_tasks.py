"""Racing awaitables with ``first_of``."""

import asyncio

import pytest

from sextant._shared.foundation.concurrency.tasks import first_of


async def finish():
    pass


async def test_the_first_to_finish_is_named_and_the_others_have_ended():
    slow = asyncio.create_task(asyncio.Event().wait())
    assert await first_of(slow, finish(), finish()) == 1
    assert slow.cancelled()


async def test_its_exception_is_raised():
    async def fail():
        raise KeyError("lost")

    with pytest.raises(KeyError, match="lost"):
        await first_of(asyncio.Event().wait(), fail())


async def test_cancelling_the_race_cancels_all():
    started = asyncio.Event()

    async def work():
        started.set()
        await asyncio.Event().wait()

    slow = asyncio.create_task(work())
    race = asyncio.create_task(first_of(slow))
    await started.wait()
    race.cancel()
    await asyncio.wait([race])
    assert race.cancelled()
    assert slow.cancelled()
