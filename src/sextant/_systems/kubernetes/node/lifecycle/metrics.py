"""Metrics of pod starts, syncs and probes, with the kubelet's names."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.exposition import Histogram, family, label_text
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.instruments import PROCESS, exponential_buckets

_START: Final = PROCESS.histogram(
    "kubelet_pod_start_duration_seconds", "From first seeing a pod until it runs.", exponential_buckets(0.125, 2, 14)
)
_SYNC: Final = PROCESS.histogram(
    "kubelet_pod_worker_duration_seconds",
    "Time of one sync of a pod.",
    exponential_buckets(0.005, 2, 12),
    "operation_type",
)
_PROBE_BUCKETS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)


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


class ProbeMetrics:
    """The results of one pod's probes. They outlast its containers' restarts, and go with the pod."""

    def __init__(self) -> None:
        self.results: Counter[tuple[str, str, str]] = Counter()
        self.durations: defaultdict[tuple[str, str], Histogram] = defaultdict(lambda: Histogram(_PROBE_BUCKETS))

    def record(self, container: str, probe_type: str, seconds: float | None) -> None:
        """Count a probe that succeeded after ``seconds``, or that failed if they are None."""
        self.results[container, probe_type, "failed" if seconds is None else "successful"] += 1
        if seconds is not None:
            self.durations[container, probe_type].observe(seconds)


def probe_lines(pods: Iterable[tuple[JSONMapping, ProbeMetrics]]) -> list[str]:
    """Render ``/metrics/probes`` from each pod's metadata and probe results."""
    totals: list[str] = []
    durations: list[str] = []
    for metadata, metrics in pods:
        pod = (("namespace", metadata["namespace"]), ("pod", metadata["name"]))
        for (container, probe_type, result), count in metrics.results.items():
            labels = (("pod_uid", metadata["uid"]), ("probe_type", probe_type), ("result", result))
            totals.append(f"{label_text((('container', container), *pod, *labels))} {count}")
        for (container, probe_type), histogram in metrics.durations.items():
            durations += histogram.values((("container", container), *pod, ("probe_type", probe_type)))
    return [
        *family("prober_probe_total", "counter", "Probes of a container, by type and result.", *totals),
        *family("prober_probe_duration_seconds", "histogram", "How long successful probes took.", *durations),
    ]
