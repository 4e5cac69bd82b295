"""Queues: what is dropped, and what drains."""

import asyncio

import numpy as np
import pytest

from sextant._cluster.addons.inference.catalogue import Catalogue
from sextant._cluster.addons.inference.errors import DroppedError
from sextant._cluster.addons.inference.frames import FrameQueue
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.workers import WorkerPool
from sextant._shared.foundation.clock import VirtualClock
from tests.support.onnxmodels import times


def frame(value):
    return {"x": np.full((1, 2), value, np.float32)}


@pytest.fixture
async def catalogue():
    clock = VirtualClock()
    made = Catalogue(WorkerPool(2, 8, clock), clock)
    made.serve("m", {"1": Model(times(2))})
    yield made
    await made.runners.close()


@pytest.mark.parametrize(("size", "deadline", "first"), [(200, 500, 0), (3, 500, 97), (200, 10.5, 90)])
async def test_the_oldest_and_the_late_are_dropped_and_the_rest_come_in_order(catalogue, size, deadline, first):
    seen = []
    frames = FrameQueue(
        catalogue,
        "m",
        lambda number, result: seen.append((number, result.outputs["y"][0, 0])),
        size=size,
        deadline_seconds=deadline,
    )
    for number in range(100):
        frames.offer(frame(number))
        await catalogue.clock.advance(1)
    worker = asyncio.create_task(frames.run())
    await frames.drain()
    worker.cancel()
    assert seen == [(number, 2 * number) for number in range(first, 100)]
    assert catalogue.find("m").figures.dropped == first


async def test_a_withdrawn_model_answers_what_it_accepted_and_a_full_queue_refuses(catalogue):
    asked = asyncio.gather(
        *(catalogue.infer(catalogue.choose("m"), frame(n)) for n in range(11)), return_exceptions=True
    )
    catalogue.withdraw("m")
    *answers, refusal = await asked
    assert [one.outputs["y"][0, 0] for one in answers] == list(range(0, 20, 2))
    assert isinstance(refusal, DroppedError)
