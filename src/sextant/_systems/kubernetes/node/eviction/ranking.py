"""The order in which pods are evicted, the message they get, and which new pods a node under pressure admits."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.quantity import BINARY_SI, Quantity
from sextant._shared.kube.kinds.containers import is_engine_pod
from sextant._systems.kubernetes.node.cleanup.localstorage import CRITICAL_PRIORITY
from sextant._systems.kubernetes.node.pod.admission import Rejection
from sextant._systems.kubernetes.node.pod.criconfig import quality_of_service
from sextant._systems.kubernetes.node.pod.resources import amount, pod_amounts
from sextant._systems.kubernetes.node.pod.spec import app_containers, init_containers
from sextant._systems.kubernetes.node.thresholds import (
    INODES,
    MEMORY,
    MEMORY_PRESSURE,
    PIDS,
    STORAGE,
    Observation,
    Threshold,
)

_MEMORY_TAINT = "node.kubernetes.io/memory-pressure"


@dataclass(slots=True)
class PodUsage:
    """A pod's usage of one resource, in total and by container name."""

    total: int = 0
    containers: dict[str, int] = field(default_factory=dict)
    is_complete: bool = True
    """False if the runtime has not measured a writable layer."""


def is_critical(pod: JSONMapping) -> bool:
    """Whether pressure neither evicts nor rejects the pod. Docker does neither to a container."""
    return _priority(pod) >= CRITICAL_PRIORITY or is_engine_pod(pod)


def _priority(pod: JSONMapping) -> int:
    return int(pod["spec"].get("priority") or 0)


def rank(pods: Iterable[JSONObject], resource: str, usage: Mapping[str, PodUsage]) -> list[JSONObject]:
    """Sort pods for eviction: those above their request first, then by priority, then by usage above the request.

    ``usage`` holds each pod's usage of the starved ``resource``, by UID. Process ids have no requests and go by
    priority, then usage. Critical pods are left out. Unlike in the kubelet, a pod without statistics comes last: it has
    not started, so evicting it would free nothing.
    """

    def key(pod: JSONObject) -> tuple[bool, bool, int, int]:
        used = usage.get(pod["metadata"]["uid"])
        request = 0 if resource in (INODES, PIDS) else pod_amounts(pod["spec"], "requests").get(resource, 0)
        excess = (used.total if used else 0) - request
        return used is None, resource != PIDS and excess <= 0, _priority(pod), -excess

    return sorted((pod for pod in pods if not is_critical(pod)), key=key)


def eviction_message(pod: JSONMapping, threshold: Threshold, seen: Observation, usage: PodUsage) -> str:
    """Return the eviction message for a pod's status and Event, worded as the kubelet's.

    ``seen`` is the signal reading that met ``threshold``, and ``usage`` the pod's usage of that resource.
    """
    resource = threshold.resource

    def shown(value: int) -> Quantity:
        return Quantity.of(value, BINARY_SI) if resource in (MEMORY, STORAGE) else Quantity.of(value)

    text = f"The node was low on resource: {resource}. "
    text += f"Threshold quantity: {shown(threshold.value.of(seen.capacity))}, available: {shown(seen.available)}. "
    for container in (*app_containers(pod), *init_containers(pod)) if resource in (MEMORY, STORAGE) else ():
        request = ((container.get("resources") or {}).get("requests") or {}).get(resource, "0")
        if (used := usage.containers.get(container["name"], 0)) > amount(resource, request):
            text += f"Container {container['name']} was using {shown(used)}, request is {request}, "
            text += f"has larger consumption of {resource}. "
    return text


def pressure_rejection(pod: JSONMapping, conditions: Collection[str]) -> Rejection | None:
    """Return the admission rejection for a new pod on a node under pressure, or None to admit it.

    ``conditions`` are the node's true pressure conditions. Under MemoryPressure alone, only BestEffort pods without a
    toleration for it are rejected. Under any other pressure, all non-critical pods are.
    """
    if not conditions or is_critical(pod):
        return None
    is_tolerant = quality_of_service(pod) != "BestEffort" or any(
        map(_tolerates_memory_pressure, pod["spec"].get("tolerations") or ())
    )
    if set(conditions) == {MEMORY_PRESSURE} and is_tolerant:
        return None
    return Rejection("Evicted", f"Pod was rejected: The node had condition: [{' '.join(sorted(conditions))}]. ")


def _tolerates_memory_pressure(toleration: JSONMapping) -> bool:
    return (
        toleration.get("effect") in (None, "", "NoSchedule")
        and toleration.get("key") in (None, "", _MEMORY_TAINT)
        and (toleration.get("operator") == "Exists" or not toleration.get("value"))
    )
