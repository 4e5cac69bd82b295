"""A queue of video frames. When the model falls behind, the oldest are dropped, as are those past their deadline."""

import asyncio
import contextlib
import itertools
from collections.abc import Callable
from typing import NamedTuple

from sextant.addons.inference.catalogue import Catalogue, Prediction, Version
from sextant.addons.inference.errors import DroppedError
from sextant.addons.inference.tensors import Tensor

Deliver = Callable[[int, Prediction], None]
"""Callback that receives a frame's number and its prediction."""


class _Frame(NamedTuple):
    number: int
    arrival: float
    version: Version
    inputs: dict[str, Tensor]


class FrameQueue:
    """A frame queue. Every frame is either delivered, in order, or counted as dropped."""

    def __init__(
        self, catalogue: Catalogue, model: str, deliver: Deliver, *, size: int, deadline_seconds: float
    ) -> None:
        self._catalogue = catalogue
        self._model = model
        self._deliver = deliver
        self._deadline_seconds = deadline_seconds
        self._numbers = itertools.count()
        self._waiting: asyncio.Queue[_Frame] = asyncio.Queue(size)
        self._last_ended: asyncio.Event | None = None

    def offer(self, inputs: dict[str, Tensor]) -> None:
        """Queue a frame without blocking, dropping the oldest if the queue is full."""
        version = self._catalogue.choose(self._model)
        if self._waiting.full():
            self._waiting.get_nowait().version.figures.dropped += 1
            self._waiting.task_done()
        self._waiting.put_nowait(_Frame(next(self._numbers), self._catalogue.clock.monotonic(), version, inputs))

    async def drain(self) -> None:
        await self._waiting.join()

    async def run(self) -> None:
        """Run the model on queued frames until cancelled, or until a frame does not match the model's inputs."""
        async with asyncio.TaskGroup() as group:
            for _ in range(2 * self._catalogue.runners.count):  # each runner finds its next frame ready
                group.create_task(self._work())

    async def _work(self) -> None:
        while True:
            frame = await self._waiting.get()
            earlier, ended = self._last_ended, asyncio.Event()
            self._last_ended = ended
            prediction = None
            with contextlib.suppress(DroppedError):  # the catalogue has counted it
                prediction = await self._catalogue.infer(
                    frame.version, frame.inputs, arrival=frame.arrival, max_wait=self._deadline_seconds
                )
            if earlier:
                await earlier.wait()
            if prediction:
                self._deliver(frame.number, prediction)
            ended.set()
            self._waiting.task_done()
