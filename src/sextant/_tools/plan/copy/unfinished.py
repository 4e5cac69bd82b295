"""The work that was under way while the source was read. The copy finishes it before the change."""

from collections import Counter

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import DAEMONSETS, DEPLOYMENTS, PODS, ResourceType
from sextant._systems.kubernetes.controllers import pods
from sextant._tools.diagnosis.pods import containers
from sextant._tools.plan.model import Snapshot

_START_SECONDS = 120.0
"""A pod that has been pending for longer is taken to be stuck."""


def unfinished_keys(snapshot: Snapshot, resource: ResourceType) -> list[str]:
    """Return the keys of the pods that were just starting or stopping, or of the workloads that await a controller."""
    if resource == PODS:
        now = snapshot.taken_at
        return [meta.key_of(pod) for pod in snapshot.of(PODS) if is_starting(pod, now) or _is_stopping(pod, now)]
    owners = (meta.controller_of(pod) for pod in snapshot.of(PODS) if pods.is_active(pod))
    counts = Counter(owner["uid"] for owner in owners if owner)
    field = "currentNumberScheduled" if resource == DAEMONSETS else "replicas"

    def is_miscounted(workload: JSONObject) -> bool:  # its pods were listed at another moment
        return resource != DEPLOYMENTS and counts[meta.uid(workload)] != (workload.get("status") or {}).get(field, 0)

    return [
        meta.key_of(workload)
        for workload in snapshot.of(resource)
        if (_is_behind(workload) or is_miscounted(workload)) and snapshot.has_seen(PODS, meta.namespace(workload))
    ]


def is_starting(pod: JSONObject, now: float) -> bool:
    """Whether a long-running pod is young and pending, and shows no failure."""
    created = meta.creation_timestamp(pod)
    if pods.phase(pod) != "Pending" or pod["spec"].get("restartPolicy") != "Always" or not created:
        return False
    return now - meta.parse_rfc3339(created) < _START_SECONDS and all(
        container.waiting.get("reason") in {None, "ContainerCreating", "PodInitializing"}
        and not (container.status.get("restartCount") or container.terminated.get("exitCode"))
        for container in containers(pod)
    )


def _is_stopping(pod: JSONObject, now: float) -> bool:
    deadline = meta.deletion_timestamp(pod)
    return bool(deadline and meta.parse_rfc3339(deadline) >= now)


def _is_behind(workload: JSONObject) -> bool:
    status = workload.get("status") or {}
    return bool(
        status.get("observedGeneration", 0) < meta.generation(workload)
        or status.get("replicas", 0) != workload["spec"].get("replicas", 0)
        or status.get("readyReplicas", 0) != status.get("availableReplicas", 0)
    )
