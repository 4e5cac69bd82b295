"""Pod start and sync latency metrics, with the kubelet's names."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from sextant.foundation.clock import Clock
from sextant.foundation.instruments import PROCESS, exponential_buckets

_START: Final = PROCESS.histogram(
    "kubelet_pod_start_duration_seconds", "From first seeing a pod until it runs.", exponential_buckets(0.125, 2, 14)
)
_SYNC: Final = PROCESS.histogram(
    "kubelet_pod_worker_duration_seconds",
    "Time of one sync of a pod.",
    exponential_buckets(0.005, 2, 12),
    "operation_type",
)


class PodTimer:
    """Times one pod from when the node first sees it."""

    def __init__(self, clock: Clock) -> None:
        self._now = clock.monotonic
        self._seen = self._now()
        self._operation = "create"
        self._phase = ""

    @contextmanager
    def sync(self) -> Iterator[None]:
        began = self._now()
        try:
            yield
        finally:
            _SYNC.observe(self._now() - began, self._operation)
            self._operation = "sync"

    def reported(self, phase: str) -> None:
        if (self._phase, phase) == ("Pending", "Running"):
            _START.observe(self._now() - self._seen)
        self._phase = phase
