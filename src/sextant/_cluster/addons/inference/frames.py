"""A queue of video frames. When the model falls behind, the oldest are dropped, as are those past their deadline."""

import asyncio
import contextlib
import itertools
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from sextant._cluster.addons.inference.catalogue import Catalogue, Prediction, Version
from sextant._cluster.addons.inference.errors import DroppedError
from sextant._cluster.addons.inference.tensors import Tensor


class Frame(NamedTuple):
    number: int
    arrival: float
    version: Version
    inputs: dict[str, Tensor]


class FramePipeline[T](ABC):
    """A bounded queue whose frames are processed concurrently. Their results are delivered in order."""

    def __init__(
        self, catalogue: Catalogue, model: str, deliver: Callable[[int, T], None], *, size: int, deadline_seconds: float
    ) -> None:
        self.numbers = itertools.count()
        """The source of frame numbers."""
        self.flush: Callable[[], Awaitable[None]] | None = None
        """Awaited after each delivery. While it waits, the queue fills and drops frames."""
        self._catalogue = catalogue
        self._model = model
        self._deliver = deliver
        self._deadline_seconds = deadline_seconds
        self._waiting: asyncio.Queue[Frame] = asyncio.Queue(size)
        self._last_ended: asyncio.Event | None = None

    @abstractmethod
    def concurrency(self) -> int:
        """Return how many frames are processed at once."""

    @abstractmethod
    async def process(self, frame: Frame) -> T | None:
        """Return a frame's result, or None if it has none."""

    def offer(self, inputs: dict[str, Tensor]) -> None:
        """Queue a frame without blocking, dropping the oldest if the queue is full."""
        version = self._catalogue.choose(self._model)
        if self._waiting.full():
            self._waiting.get_nowait().version.figures.dropped += 1
            self._waiting.task_done()
        self._waiting.put_nowait(Frame(next(self.numbers), self._catalogue.clock.monotonic(), version, inputs))

    async def drain(self) -> None:
        await self._waiting.join()

    async def run(self) -> None:
        """Process queued frames until cancelled, or until a frame does not match the model's inputs."""
        async with asyncio.TaskGroup() as group:
            for _ in range(self.concurrency()):
                group.create_task(self._work())

    async def _work(self) -> None:
        while True:
            frame = await self._waiting.get()
            earlier, ended = self._last_ended, asyncio.Event()
            self._last_ended = ended
            result = await self.process(frame)
            if earlier:
                await earlier.wait()
            if result is not None:
                self._deliver(frame.number, result)
                if self.flush:
                    await self.flush()
            ended.set()
            self._waiting.task_done()


class FrameQueue(FramePipeline[Prediction]):
    """The queue of frames that are a model's input. Every frame is delivered, in order, or counted as dropped."""

    def concurrency(self) -> int:
        """Return enough for each of the model's instances to find its next batch ready."""
        model = self._catalogue.find(self._model).model
        return min(2 * self._catalogue.runners.instances(model) * max(model.scheduling.batch_size, 1), 256)

    async def process(self, frame: Frame) -> Prediction | None:
        with contextlib.suppress(DroppedError):  # the catalogue has counted it
            return await self._catalogue.infer(
                frame.version, frame.inputs, arrival=frame.arrival, max_wait=self._deadline_seconds
            )
        return None
