"""The controller work queue: deduplicating, with delays, rate limiting and priorities.

Keys are returned by priority, then in FIFO order. A key is queued at most once and is never processed concurrently: one
added during processing is requeued after ``done``. Upstream counterpart: client-go ``util/workqueue`` and
controller-runtime's priority queue.
"""

import asyncio
import heapq
import itertools
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Self

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.concurrency.token_bucket import TokenBucket
from sextant._shared.kube.client.instruments import QueueMetrics

NORMAL_PRIORITY = 0
# Objects of the initial list and of resyncs: a restart must not delay a fresh edit.
LOW_PRIORITY = -100


class QueueState[K: Hashable]:
    """The synchronous core of the work queue: the queued and the in-progress keys."""

    def __init__(self) -> None:
        # For each waiting key its priority and the number of its entry in the heap.
        self._dirty: dict[K, tuple[int, int]] = {}
        self._processing: set[K] = set()
        self._heap: list[tuple[int, int, K]] = []
        self._order = itertools.count()

    def __len__(self) -> int:
        """Return the number of queued keys that a worker could take now."""
        return sum(1 for key in self._dirty if key not in self._processing)

    @property
    def is_idle(self) -> bool:
        return not self._dirty and not self._processing

    @property
    def is_ready(self) -> bool:
        self._drop_stale()
        return bool(self._heap)

    @property
    def in_progress(self) -> int:
        return len(self._processing)

    def add(self, key: K, priority: int = NORMAL_PRIORITY) -> None:
        """Enqueue ``key`` unless it is already queued. A higher priority than before moves it forward."""
        known = self._dirty.get(key)
        if known is not None and known[0] >= priority:
            return
        self._enter(key, priority)

    def get(self) -> K:
        """Take the next key.

        Raises:
            IndexError: nothing is ready.

        """
        self._drop_stale()
        key = heapq.heappop(self._heap)[2]
        del self._dirty[key]
        self._processing.add(key)
        return key

    def done(self, key: K) -> None:
        """Mark ``key`` as processed. It is requeued if it was added again during processing."""
        self._processing.discard(key)
        if key in self._dirty:
            self._enter(key, self._dirty[key][0])

    def _enter(self, key: K, priority: int) -> None:
        number = next(self._order)
        self._dirty[key] = (priority, number)
        if key not in self._processing:
            heapq.heappush(self._heap, (-priority, number, key))

    def _drop_stale(self) -> None:
        """Drop the queue entries that were superseded when their key's priority was raised."""
        while self._heap and self._dirty.get(self._heap[0][2], (0, -1))[1] != self._heap[0][1]:
            heapq.heappop(self._heap)


@dataclass(slots=True)
class RateLimiter[K: Hashable]:
    """Computes retry delays: the maximum of a per-key exponential backoff and an overall token bucket."""

    base_seconds: float = 0.005
    maximum_seconds: float = 1000.0
    per_second: float = 10.0
    burst: int = 100
    _failures: dict[K, int] = field(default_factory=dict)
    _bucket: TokenBucket | None = None

    def when(self, key: K, now: float) -> float:
        """Return the seconds from ``now`` until ``key`` may be retried. Each call counts as a failure."""
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        # Beyond 2**64 the float overflows; the maximum has been reached long before.
        exponential = min(self.base_seconds * 2.0 ** min(failures, 64), self.maximum_seconds)
        self._bucket = self._bucket or TokenBucket(self.burst, self.per_second, now)
        return max(exponential, self._bucket.reserve(now))

    def forget(self, key: K) -> None:
        """Reset the backoff of ``key`` after a success."""
        self._failures.pop(key, None)

    def failures(self, key: K) -> int:
        return self._failures.get(key, 0)


class DelayedKeys[K: Hashable]:
    """The delayed keys of a work queue. If a key is added several times, its earliest deadline wins."""

    def __init__(self) -> None:
        self._due: dict[K, tuple[float, int]] = {}
        self._heap: list[tuple[float, int, K]] = []
        self._order = itertools.count()

    def __len__(self) -> int:
        return len(self._due)

    def add(self, key: K, due: float, priority: int = NORMAL_PRIORITY) -> None:
        known = self._due.get(key)
        if known is not None:
            priority = max(priority, known[1])
            due = min(due, known[0])
        self._due[key] = (due, priority)
        if known is None or due < known[0]:
            heapq.heappush(self._heap, (due, next(self._order), key))

    def next_due(self) -> float | None:
        while self._heap and self._due.get(self._heap[0][2], (None,))[0] != self._heap[0][0]:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def take_due(self, now: float) -> list[tuple[K, int]]:
        """Remove and return the keys whose delay has expired at ``now``, with their priorities, earliest first."""
        taken: list[tuple[K, int]] = []
        while (due := self.next_due()) is not None and due <= now:
            key = heapq.heappop(self._heap)[2]
            taken.append((key, self._due.pop(key)[1]))
        return taken


class ShutDownError(Exception):
    """The queue is shut down and empty: no more work will come."""


class WorkQueue[K: Hashable]:
    """An async work queue for controllers. Delayed keys are released only in ``async with``, or during ``run``."""

    def __init__(
        self, clock: Clock | None = None, rate_limiter: RateLimiter[K] | None = None, *, name: str = ""
    ) -> None:
        self._clock = clock or SystemClock()
        self.metrics = QueueMetrics(name, self._clock)
        self._policy: QueueState[K] = QueueState()
        self._delayed: DelayedKeys[K] = DelayedKeys()
        self._limiter: RateLimiter[K] = rate_limiter or RateLimiter()
        self._takers: list[asyncio.Future[None]] = []
        self._earlier = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()
        self._is_shut_down = False
        self._releasing: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        if self._releasing is not None:
            raise RuntimeError("a work queue can be entered only once")
        self._releasing = asyncio.create_task(self.run(), name="workqueue.run")
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._releasing is not None
        self.shut_down()
        self._releasing.cancel()
        await asyncio.wait([self._releasing])

    def __len__(self) -> int:
        return len(self._policy)

    @property
    def in_progress(self) -> int:
        return self._policy.in_progress

    @property
    def next_due(self) -> float | None:
        """When the first delayed key is due, by the clock's monotonic time."""
        return self._delayed.next_due()

    @property
    def waiting(self) -> int:
        """The number of delayed keys."""
        return len(self._delayed)

    @property
    def is_idle(self) -> bool:
        """Whether no key is ready or in progress. Delayed keys may remain."""
        return self._policy.is_idle

    def add(self, key: K, priority: int = NORMAL_PRIORITY) -> None:
        if self._is_shut_down:
            return
        self._policy.add(key, priority)
        self.metrics.added(key)
        self._changed()

    def add_after(self, key: K, seconds: float, priority: int = NORMAL_PRIORITY) -> None:
        if self._is_shut_down:
            return
        if seconds <= 0:
            self.add(key, priority)
            return
        self._delayed.add(key, self._clock.monotonic() + seconds, priority)
        self._earlier.set()

    def add_rate_limited(self, key: K, priority: int = NORMAL_PRIORITY) -> None:
        self.metrics.retried()
        self.add_after(key, self._limiter.when(key, self._clock.monotonic()), priority)

    def forget(self, key: K) -> None:
        self._limiter.forget(key)

    def failures(self, key: K) -> int:
        return self._limiter.failures(key)

    async def get(self) -> K:
        """Wait for the next key and take it.

        Raises:
            ShutDownError: the queue is shut down and nothing is left to do.

        """
        while not self._policy.is_ready:
            if self._is_shut_down:
                raise ShutDownError
            taker: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._takers.append(taker)
            try:
                await taker
            except asyncio.CancelledError:
                # The wake-up may already have been meant for this taker: hand it on.
                if taker.done() and not taker.cancelled():
                    self._changed()
                raise
            finally:
                if taker in self._takers:
                    self._takers.remove(taker)
        key = self._policy.get()
        self.metrics.taken(key)
        return key

    def done(self, key: K) -> None:
        self._policy.done(key)
        self.metrics.done(key)
        self._changed()

    async def run(self) -> None:
        """Move delayed keys into the queue as they become due. Runs until cancelled."""
        while True:
            for key, priority in self._delayed.take_due(self._clock.monotonic()):
                self.add(key, priority)
            self._earlier.clear()
            await self._until(self._delayed.next_due())

    def shut_down(self) -> None:
        """Stop accepting new keys. Keys that are already queued are still handed to workers."""
        self._is_shut_down = True
        self._wake_all()

    async def shut_down_with_drain(self) -> None:
        """Stop accepting new keys, and wait until all queued and in-progress keys are processed."""
        self.shut_down()
        await self._idle.wait()

    async def _until(self, due: float | None) -> None:
        if due is None:
            await self._earlier.wait()
            return
        failures: list[BaseException] = []
        sleeper = TaskSet(failures.append)
        sleeper.spawn(self._wake_after(due - self._clock.monotonic()), name="workqueue.sleep")
        try:
            await self._earlier.wait()
        finally:
            await sleeper.cancel()

    async def _wake_after(self, seconds: float) -> None:
        await self._clock.sleep(seconds)
        self._earlier.set()

    def _changed(self) -> None:
        if self._policy.is_idle:
            self._idle.set()
            if self._is_shut_down:
                self._wake_all()
        else:
            self._idle.clear()
        if self._policy.is_ready:
            self._wake_one()

    def _wake_one(self) -> None:
        while self._takers:
            taker = self._takers.pop(0)
            if not taker.done():
                taker.set_result(None)
                return

    def _wake_all(self) -> None:
        takers, self._takers = self._takers, []
        for taker in takers:
            if not taker.done():
                taker.set_result(None)
