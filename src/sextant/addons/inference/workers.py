"""The worker threads that run models, fed by one bounded queue."""

import asyncio
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from sextant.addons.inference.errors import DroppedError
from sextant.addons.inference.model import Model
from sextant.addons.inference.tensors import Tensor
from sextant.foundation.clock import Clock

MAX_PENDING_BYTES = 1 << 30


class WorkerPool:
    """The pool of model worker threads. Requests run in arrival order, and cancelled ones leave the queue."""

    def __init__(self, count: int, max_waiting: int, clock: Clock) -> None:
        self.count = count
        self.pending = 0
        self._pending_bytes = 0
        self._max_pending = count + max_waiting
        self._clock = clock
        self._threads = ThreadPoolExecutor(count, thread_name_prefix="inference")

    async def run(
        self, model: Model, inputs: Mapping[str, Tensor], outputs: Sequence[str], deadline: float
    ) -> dict[str, Tensor]:
        """Run a model on a worker thread, and return the output tensors named in ``outputs``.

        The request is dropped if it has not started by ``deadline``, a monotonic time.
        """

        def compute() -> dict[str, Tensor]:
            if self._clock.monotonic() > deadline:
                raise DroppedError("Request timeout expired")
            return model.run(inputs, outputs)

        if self.pending >= self._max_pending or self._pending_bytes > MAX_PENDING_BYTES:
            raise DroppedError("Exceeds maximum queue size")
        size = sum(tensor.nbytes for tensor in inputs.values())
        self.pending += 1
        self._pending_bytes += size
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, compute)
        finally:
            self.pending -= 1
            self._pending_bytes -= size

    async def close(self) -> None:
        await asyncio.to_thread(self._threads.shutdown, cancel_futures=True)
