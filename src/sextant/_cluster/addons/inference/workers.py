"""The worker threads that run models. Each model version has its own queue and threads, so none waits for another."""

import asyncio
import math
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

from sextant._cluster.addons.inference.errors import DroppedError, InferenceError
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.scheduler import ModelQueue, Request, execute
from sextant._cluster.addons.inference.stats import ModelStats
from sextant._cluster.addons.inference.tensors import Tensor
from sextant._shared.foundation.clock import Clock, Timer, call_later

MAX_PENDING_BYTES = 1 << 30
MAX_THREADS = 1024
"""The limit for all models together. Threads are started on demand."""

type _Reply = asyncio.Future[dict[str, Tensor]]


@dataclass(slots=True)
class _Lane:
    """The state of a model that has requests."""

    model: Model
    queue: ModelQueue[_Reply]
    stats: ModelStats
    running: int = 0
    timer: Timer | None = None


class WorkerPool:
    """The pool of model worker threads. Cancelled requests leave their queue.

    Unless its configuration says otherwise, a model has ``count`` instances and ``max_waiting`` places in its queue.
    """

    def __init__(self, count: int, max_waiting: int, clock: Clock) -> None:
        self.count = count
        self.pending = 0
        self._pending_bytes = 0
        self._max_waiting = max_waiting
        self._clock = clock
        self._lanes: dict[Model, _Lane] = {}
        self._is_closed = False
        self._threads = ThreadPoolExecutor(MAX_THREADS, thread_name_prefix="inference")

    def instances(self, model: Model) -> int:
        return model.scheduling.instances or self.count

    def waiting(self, model: Model) -> int:
        return len(self._lanes[model].queue) if model in self._lanes else 0

    async def run(
        self,
        model: Model,
        inputs: Mapping[str, Tensor],
        outputs: Sequence[str],
        deadline: float,
        *,
        priority: int = 0,
        stats: ModelStats | None = None,
    ) -> dict[str, Tensor]:
        """Queue a checked request, and return the output tensors named in ``outputs``.

        The request is dropped if it has not started by ``deadline``, a monotonic time. Executions are counted in
        ``stats``.
        """
        if self._pending_bytes > MAX_PENDING_BYTES and model in self._lanes:
            raise DroppedError("Exceeds maximum queue size")
        scheduling, now = model.scheduling, self._clock.monotonic()
        level = scheduling.level(priority)
        policy = scheduling.policies.get(level, scheduling.default_policy)
        deadline = min(now + policy.timeout_seconds, deadline if policy.allows_override else math.inf)
        shapes = tuple(inputs[name].shape[1:] for name in model.inputs) if scheduling.batch_size else None
        reply: _Reply = asyncio.get_running_loop().create_future()
        request = Request(inputs, outputs, model.batch_size(inputs), shapes, level, now, deadline, reply)
        if (lane := self._lanes.get(model)) is None:
            lane = self._lanes[model] = _Lane(model, ModelQueue(scheduling), stats or ModelStats(self._clock))
        size = sum(tensor.nbytes for tensor in inputs.values())
        self.pending += 1
        self._pending_bytes += size
        try:
            lane.queue.add(request)
            self._dispatch(lane)
            if lane.queue.waiting_at(level) > (policy.max_size or self._max_waiting) and lane.queue.discard(request):
                reply.set_exception(DroppedError("Exceeds maximum queue size"))
            return await reply
        finally:
            self.pending -= 1
            self._pending_bytes -= size
            if reply.cancelled() and lane.queue.discard(request):
                self._dispatch(lane)

    def _dispatch(self, lane: _Lane) -> None:
        """Start a batch on each free instance of a model, and forget the model once it is idle."""
        if lane.running >= self.instances(lane.model):
            return
        if lane.timer is not None:
            lane.timer.cancel()
            lane.timer = None
        now = self._clock.monotonic()
        for request in lane.queue.expire(now):
            _answer(request, DroppedError("Request timeout expired"))
        while lane.queue and lane.running < self.instances(lane.model):
            batch, retry_at = lane.queue.take(math.inf if self._is_closed else now)
            if not batch:
                lane.timer = call_later(self._clock, max(retry_at - now, 1e-3), partial(self._dispatch, lane))
                return
            self._start(lane, batch, now)
        if not lane.running and self._lanes.get(lane.model) is lane:
            del self._lanes[lane.model]

    def _start(self, lane: _Lane, batch: list[Request[_Reply]], now: float) -> None:
        if self._is_closed:
            for request in batch:
                _answer(request, DroppedError("the server is stopping"))
            return
        lane.running += 1
        running = asyncio.get_running_loop().run_in_executor(self._threads, execute, lane.model, batch)
        running.add_done_callback(partial(self._finish, lane, batch, now))

    def _finish(
        self,
        lane: _Lane,
        batch: list[Request[_Reply]],
        started: float,
        done: asyncio.Future[list[dict[str, Tensor] | InferenceError]],
    ) -> None:
        lane.running -= 1
        self._dispatch(lane)
        error = done.exception()
        results = done.result() if error is None else [InferenceError(f"the model failed: {error!r}")] * len(batch)
        served = [one for one, result in zip(batch, results, strict=True) if not isinstance(result, InferenceError)]
        lane.stats.count_execution([(request.size, started - request.arrival) for request in served], started)
        for request, result in zip(batch, results, strict=True):
            _answer(request, result)

    async def close(self) -> None:
        self._is_closed = True
        for lane in list(self._lanes.values()):
            self._dispatch(lane)
        await asyncio.to_thread(self._threads.shutdown)


def _answer(request: Request[_Reply], result: dict[str, Tensor] | InferenceError) -> None:
    if request.reply.cancelled():
        return
    if isinstance(result, InferenceError):
        request.reply.set_exception(result)
    else:
        request.reply.set_result(result)
