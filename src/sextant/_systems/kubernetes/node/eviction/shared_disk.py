"""The default thresholds for a disk, which the node shares with the machine's other programs. No I/O.

The kubelet owns its machine, so below a threshold it evicts one pod after another. On a laptop that stops everything
and frees nothing. Here, a pod is a *culprit* only if it holds more than is still free. A pod that keeps writing becomes
one before the disk is full, and a modest pod never does. Without a culprit, the node reports pressure only when the
disk is nearly full. Thresholds from ``kubelet.yaml`` work as in the kubelet.

The files of ``dev``'s and Compose's pods outlast an eviction, which only stops their writing. Such a pod answers just
for what it has added since the disk became low. A pod of unknown size is a culprit once the disk is nearly full.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.docker_annotations import KEEP_FILES, annotation
from sextant._systems.kubernetes.node.eviction.ranking import PodUsage
from sextant._systems.kubernetes.node.thresholds import Observation, Threshold

_NEARLY_FULL = 0.1
"""The share of the threshold below which new pods are refused, whoever has filled the disk."""
_NEGLIGIBLE = 0.02
"""The share of the threshold that is not worth an eviction, even from a full disk."""
_SURVEY_SECONDS = 60.0
_SURVEY_DROP = 0.1


@dataclass(frozen=True, slots=True)
class Survey:
    """A measurement of the pods' usage. It walks their directories, so one without a culprit is kept for a while."""

    time: float
    available: int
    has_culprit: bool

    def is_outdated(self, seen: Observation, now: float) -> bool:
        has_dropped = seen.available < self.available * (1 - _SURVEY_DROP)
        return self.has_culprit or has_dropped or now - self.time >= _SURVEY_SECONDS


def is_nearly_full(threshold: Threshold, seen: Observation) -> bool:
    return seen.available < threshold.value.of(seen.capacity) * _NEARLY_FULL


def kept_sizes(pods: Iterable[JSONObject], usage: Mapping[str, PodUsage], earlier: Mapping[str, int]) -> dict[str, int]:
    """Return, by UID, the first measured size of each pod whose files outlast it."""
    uids = (meta.uid(pod) for pod in pods if annotation(pod, KEEP_FILES))
    return {uid: earlier.get(uid, usage[uid].total) for uid in uids if uid in usage}


def culprits(
    threshold: Threshold, seen: Observation, usage: Mapping[str, PodUsage], kept: Mapping[str, int]
) -> set[str]:
    """Return the UIDs of the pods whose eviction would help. ``kept`` is from ``kept_sizes``."""
    least = max(seen.available, threshold.value.of(seen.capacity) * _NEGLIGIBLE)
    found = {uid for uid, used in usage.items() if used.total - kept.get(uid, 0) > least}
    if is_nearly_full(threshold, seen):
        found |= {uid for uid, used in usage.items() if not used.is_complete}
    return found
