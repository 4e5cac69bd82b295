"""Pure pod helpers for controllers: state predicates, deletion ranking and pods from templates."""

import math
from collections.abc import Iterable, Mapping
from copy import deepcopy
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, parse_rfc3339
from sextant._systems.kubernetes.controllers import conditions

type Pods = list[JSONObject]

DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"


def phase(pod: JSONObject) -> str:
    found: str = (pod.get("status") or {}).get("phase") or "Pending"
    return found


def is_terminating(pod: JSONObject) -> bool:
    return bool(pod["metadata"].get("deletionTimestamp"))


def is_finished(pod: JSONObject) -> bool:
    return phase(pod) in {"Succeeded", "Failed"}


def is_active(pod: JSONObject) -> bool:
    """Whether the pod counts as a replica: not finished, not being deleted."""
    return not is_finished(pod) and not is_terminating(pod)


def ready_condition(pod: JSONObject) -> JSONObject | None:
    return conditions.find((pod.get("status") or {}).get("conditions"), "Ready")


def is_ready(pod: JSONObject) -> bool:
    condition = ready_condition(pod)
    return condition is not None and condition["status"] == "True"


def ready_since(pod: JSONObject) -> float | None:
    """Return the Unix time since when the pod is ready, None if it is not."""
    condition = ready_condition(pod)
    if condition is None or condition["status"] != "True":
        return None
    stamp = condition.get("lastTransitionTime")
    return parse_rfc3339(stamp) if stamp else 0.0


def is_available(pod: JSONObject, min_ready_seconds: int, now: float) -> bool:
    """Whether the pod has been ready for ``min_ready_seconds``."""
    if not min_ready_seconds:
        return is_ready(pod)
    since = ready_since(pod)
    return since is not None and since + min_ready_seconds <= now


def seconds_to_available(pods: Iterable[JSONObject], min_ready_seconds: int, now: float) -> float:
    """Return the seconds until the next ready pod passes ``minReadySeconds``, or 0 if none is waiting."""
    if not min_ready_seconds:
        return 0.0
    waits = [since + min_ready_seconds - now for pod in pods if (since := ready_since(pod)) is not None]
    return min((wait for wait in waits if wait > 0), default=0.0)


def pod_from_template(
    template: JSONObject, reference: JSONObject, namespace: str, *, name: str = "", prefix: str = ""
) -> JSONObject:
    """Build a pod from a template, owned by ``reference``, with either ``name`` or the generateName ``prefix``."""
    source = template.get("metadata") or {}
    metadata: JSONObject = {"name": name} if name else {"generateName": prefix}
    metadata |= {"namespace": namespace, "ownerReferences": [reference]}
    for key in ("labels", "annotations", "finalizers"):
        if source.get(key):
            metadata[key] = deepcopy(source[key])
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": deepcopy(template["spec"])}


def deletion_cost(pod: JSONObject) -> int:
    text = annotations(pod).get(DELETION_COST, "0")
    try:
        return int(text)
    except ValueError:
        return 0


_PHASE_ORDER = {"Pending": 0, "Unknown": 1, "Running": 2}


def rank_for_deletion(pods: Iterable[JSONObject], per_node: Mapping[str, int], now: float) -> Pods:
    """Sort pods for a scale-down, with the first to delete first.

    ``per_node`` counts the workload's pods on each node. The order is: unassigned, pending, unready, low deletion cost,
    on the node with most related pods, ready for the shortest time, most restarts, newest. Ages are compared on a log2
    scale, so that scale-down does not always hit the newest node.
    """
    return sorted(pods, key=lambda pod: _deletion_rank(pod, per_node, now))


def _deletion_rank(pod: JSONObject, per_node: Mapping[str, int], now: float) -> tuple[Any, ...]:
    node = pod["spec"].get("nodeName", "")
    since = ready_since(pod)
    created = parse_rfc3339(pod["metadata"]["creationTimestamp"])
    return (
        bool(node),
        _PHASE_ORDER.get(phase(pod), 2),
        since is not None,
        deletion_cost(pod),
        -per_node.get(node, 0) if node else 0,
        _age_rank(since, now),
        -restarts(pod),
        _age_rank(created, now),
        pod["metadata"].get("uid", ""),
    )


def _age_rank(since: float | None, now: float) -> int:
    return -1 if since is None else int(math.log2(max(now - since, 0) + 1))


def restarts(pod: JSONObject) -> int:
    """Return the highest restart count of the pod's containers."""
    statuses = (pod.get("status") or {}).get("containerStatuses") or ()
    return max((status.get("restartCount", 0) for status in statuses), default=0)
