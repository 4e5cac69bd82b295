"""Garbage is collected when the process is quiet, and not while it is busy."""

import asyncio
import gc
import weakref
from types import SimpleNamespace

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.memory import LOOK_SECONDS, give_back_when_quiet

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("load", "is_collected"), [(0.01, True), (0.9, False)])
async def test_cycles_go_in_quiet_times(load, is_collected):
    def cycle():
        pass

    clock, cycle.itself, seen = VirtualClock(), cycle, weakref.ref(cycle)
    gc.collect()  # it is old now: only a full collection finds it
    del cycle
    async with asyncio.TaskGroup() as group:
        task = group.create_task(give_back_when_quiet(clock, lambda: clock.monotonic() * load))
        await clock.advance(LOOK_SECONDS + 1)
        task.cancel()
    assert (seen() is None) is is_collected


async def test_free_memory_is_returned_between_costly_collections(monkeypatch):
    clock, collections, trims = VirtualClock(), [], []
    monkeypatch.setattr(
        "sextant._shared.foundation.memory.gc", SimpleNamespace(collect=lambda: collections.append(2.0))
    )
    monkeypatch.setattr("sextant._shared.foundation.memory._TRIM", trims.append)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(give_back_when_quiet(clock, lambda: sum(collections)))
        await clock.advance(3 * LOOK_SECONDS + 1)
        task.cancel()
    assert (len(collections), len(trims)) == (1, 3)
