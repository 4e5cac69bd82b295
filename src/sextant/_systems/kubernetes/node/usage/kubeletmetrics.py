"""The node agent's ``/metrics``, with the kubelet's names. Upstream counterpart: kubelet's ``metrics``."""

import os
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path

from cryptography import x509

from sextant._shared.foundation.exposition import family, process_lines
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.instruments import PROCESS
from sextant._systems.kubernetes.node.runtime_metrics import RuntimeOperationMetrics
from sextant._systems.kubernetes.node.thresholds import Observation, Threshold
from sextant._systems.kubernetes.node.usage.stats import Samples

_HELP = "How long operations of the container runtime took, in seconds, by type."
_RUNNING = {"running": "running", "terminated": "exited", "waiting": "created"}
_VOLUME_STATS = {
    "capacityBytes": "capacity_bytes",
    "availableBytes": "available_bytes",
    "usedBytes": "used_bytes",
    "inodes": "inodes",
    "inodesFree": "inodes_free",
    "inodesUsed": "inodes_used",
}


def kubelet_metrics(
    name: str,
    pods: Iterable[JSONMapping],
    counts: RuntimeOperationMetrics,
    claims: Iterable[tuple[str, str, Path]],
    volumes: Iterable[JSONMapping] = (),
) -> str:
    """Render the kubelet's ``/metrics`` for the node ``name``.

    ``counts`` holds the metrics of CRI calls, and ``volumes`` the VolumeStats of pods. ``claims`` holds the namespace,
    name and path of further PVCs, which are measured here.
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
    by_claim = {(namespace, claim): _file_system(path) for namespace, claim, path in claims}
    by_claim |= {(ref["namespace"], ref["name"]): volume for volume in volumes if (ref := volume.get("pvcRef"))}
    for (namespace, claim), volume in by_claim.items():
        for key, suffix in _VOLUME_STATS.items():
            if key in volume:
                labels = {"namespace": namespace, "persistentvolumeclaim": claim}
                samples.add(f"kubelet_volume_stats_{suffix}", "gauge", volume[key], labels)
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


def _file_system(path: Path) -> JSONMapping:
    """Return the VolumeStats of a PVC's file system."""
    try:
        disk = os.statvfs(path)
    except OSError:
        return {}  # it has just been taken away
    sizes = (blocks * disk.f_frsize for blocks in (disk.f_blocks, disk.f_bavail, disk.f_blocks - disk.f_bfree))
    return dict(zip(_VOLUME_STATS, (*sizes, disk.f_files, disk.f_ffree, disk.f_files - disk.f_ffree), strict=True))
