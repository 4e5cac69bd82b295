"""The node agent's ``/metrics``, with the kubelet's names. Upstream counterpart: kubelet's ``metrics``."""

import os
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path

from cryptography import x509

from sextant.foundation.exposition import family, process_lines
from sextant.foundation.instruments import PROCESS
from sextant.foundation.jsonio import JSONMapping
from sextant.node.runtime_metrics import RuntimeOperationMetrics
from sextant.node.thresholds import Observation, Threshold
from sextant.node.usage.stats import Samples

_HELP = "How long operations of the container runtime took, in seconds, by type."
_RUNNING = {"running": "running", "terminated": "exited", "waiting": "created"}


def kubelet_metrics(
    name: str, pods: Iterable[JSONMapping], counts: RuntimeOperationMetrics, claims: Iterable[tuple[str, str, Path]]
) -> str:
    """Render the kubelet's ``/metrics`` for the node ``name``.

    ``counts`` holds the metrics of CRI calls, and ``claims`` the namespace, name and path of each PVC in use.
    """
    samples, pods = Samples(), list(pods)
    samples.add("kubelet_node_name", "gauge", 1, {"node": name})
    running = [pod for pod in pods if (pod.get("status") or {}).get("phase") == "Running"]
    samples.add("kubelet_running_pods", "gauge", len(running))
    states: Counter[str] = Counter()
    for pod in pods:
        for container_status in (pod.get("status") or {}).get("containerStatuses") or ():
            states[_RUNNING[next(iter(container_status.get("state") or {}), "waiting")]] += 1
    for state, count in sorted(states.items()):
        samples.add("kubelet_running_containers", "gauge", count, {"container_state": state})
    for kind in sorted(counts.calls):
        samples.add("kubelet_runtime_operations_total", "counter", counts.calls[kind], {"operation_type": kind})
        if counts.errors[kind]:
            samples.add(
                "kubelet_runtime_operations_errors_total", "counter", counts.errors[kind], {"operation_type": kind}
            )
    for namespace, claim, place in claims:
        _add_volume(samples, {"namespace": namespace, "persistentvolumeclaim": claim}, place)
    return samples.text() + "\n".join([*_durations(counts), *PROCESS.lines(), *process_lines()]) + "\n"


def eviction_metrics(thresholds: Iterable[Threshold], observations: Mapping[str, Observation]) -> str:
    """Render metrics of each eviction signal's reading and highest threshold. The kubelet does not export these."""
    samples, thresholds = Samples(), list(thresholds)
    for signal, seen in observations.items():
        samples.add("sextant_eviction_signal_available", "gauge", seen.available, {"signal": signal})
        if values := [threshold.value.of(seen.capacity) for threshold in thresholds if threshold.signal == signal]:
            samples.add("sextant_eviction_signal_threshold", "gauge", max(values), {"signal": signal})
    return samples.text()


def certificate_metrics(file: Path, now: float) -> str:
    """Render the metric for the remaining validity, in seconds, of the node's serving certificate."""
    samples, end = Samples(), x509.load_pem_x509_certificate(file.read_bytes()).not_valid_after_utc
    samples.add("kubelet_certificate_manager_server_ttl_seconds", "gauge", int(end.timestamp() - now))
    return samples.text()


def _durations(counts: RuntimeOperationMetrics) -> list[str]:
    """Render the runtime operation durations as one labelled histogram family."""
    seconds = sorted(counts.seconds.items())
    values = [text for kind, histogram in seconds for text in histogram.values((("operation_type", kind),))]
    return family("kubelet_runtime_operations_duration_seconds", "histogram", _HELP, *values) if values else []


def _add_volume(samples: Samples, labels: Mapping[str, str], place: Path) -> None:
    """Add the volume stats of a PVC's file system."""
    try:
        found = os.statvfs(place)
    except OSError:
        return  # it has just been taken away
    values = {
        "capacity_bytes": found.f_blocks * found.f_frsize,
        "available_bytes": found.f_bavail * found.f_frsize,
        "used_bytes": (found.f_blocks - found.f_bfree) * found.f_frsize,
        "inodes": found.f_files,
        "inodes_free": found.f_ffree,
        "inodes_used": found.f_files - found.f_ffree,
    }
    for name, value in values.items():
        samples.add(f"kubelet_volume_stats_{name}", "gauge", value, labels)
