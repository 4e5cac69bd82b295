"""The metrics of API clients, leader election and work queues, under client-go's names."""

from collections.abc import Hashable
from functools import lru_cache
from typing import Final
from urllib.parse import urlsplit

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.instruments import PROCESS, exponential_buckets

_BOUNDS: Final = exponential_buckets(1e-4, 10, 6)
REQUESTS: Final = PROCESS.counter("rest_client_requests_total", "Requests to the API server.", "code", "host", "method")
REQUEST_SECONDS: Final = PROCESS.histogram(
    "rest_client_request_duration_seconds",
    "Time of a request.",
    (0.005, 0.025, 0.1, 0.25, 0.5, 1, 2, 4, 8, 15, 30, 60),
    "host",
    "verb",
)
IS_LEADER: Final = PROCESS.gauge("leader_election_master_status", "1 while the process holds the Lease.", "name")
_QUEUE: Final = ("controller", "name")
"""Both labels have the queue's name, as in controller-runtime."""
_ADDS: Final = PROCESS.counter("workqueue_adds_total", "Keys added.", *_QUEUE)
_RETRIES: Final = PROCESS.counter("workqueue_retries_total", "Keys added again after a failure.", *_QUEUE)
_DEPTH: Final = PROCESS.gauge("workqueue_depth", "Keys that wait.", *_QUEUE)
_WAITED: Final = PROCESS.histogram("workqueue_queue_duration_seconds", "Time that a key waited.", _BOUNDS, *_QUEUE)
_WORKED: Final = PROCESS.histogram("workqueue_work_duration_seconds", "Time of the work on a key.", _BOUNDS, *_QUEUE)


@lru_cache
def host_label(server: str) -> str:
    """Return the host and port of a server's URL, without its user and password."""
    return urlsplit(server).netloc.rpartition("@")[2]


class QueueMetrics:
    """The metrics of one work queue."""

    def __init__(self, name: str, clock: Clock) -> None:
        self._labels = (name, name)
        self._now = clock.monotonic
        self._added: dict[Hashable, float] = {}
        self._taken: dict[Hashable, float] = {}

    def publish(self) -> None:
        """Have the counters shown before the first key, so that a rate includes it."""
        _ADDS.inc(*self._labels, by=0)
        _RETRIES.inc(*self._labels, by=0)
        _DEPTH.set(len(self._added), *self._labels)

    def work_ages(self) -> list[float]:
        """Return for how many seconds each key in progress has been worked on."""
        now = self._now()
        return [now - taken for taken in self._taken.values()]

    def added(self, key: Hashable) -> None:
        if key not in self._added:
            self._added[key] = self._now()
            _ADDS.inc(*self._labels)
            _DEPTH.set(len(self._added), *self._labels)

    def retried(self) -> None:
        _RETRIES.inc(*self._labels)

    def taken(self, key: Hashable) -> None:
        now = self._taken[key] = self._now()
        _WAITED.observe(now - self._added.pop(key, now), *self._labels)
        _DEPTH.set(len(self._added), *self._labels)

    def done(self, key: Hashable) -> None:
        if key in self._taken:
            _WORKED.observe(self._now() - self._taken.pop(key), *self._labels)
