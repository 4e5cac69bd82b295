"""Pod metadata, requests and limits that supplement the kubelet's statistics."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from sextant._systems.collector.cluster import Quantity
from sextant._systems.collector.processors.k8s_attributes.containers import plain_id

VOLUMES: Final = (
    "configMap",
    "downwardAPI",
    "emptyDir",
    "secret",
    "hostPath",
    "awsElasticBlockStore",
    "gcePersistentDisk",
    "glusterfs",
    "local",
)
CLAIM: Final = "persistentVolumeClaim"


@dataclass(frozen=True, slots=True)
class RequestsAndLimits:
    """The CPU and memory requests and limits of a pod or container. 0 means unset."""

    cpu_request: float = 0.0
    cpu_limit: float = 0.0
    memory_request: float = 0.0
    memory_limit: float = 0.0


@dataclass(frozen=True, slots=True)
class NodeCapacity:
    """The node's CPU and memory capacity, or 0 if unknown."""

    cpu: float = 0.0
    memory: float = 0.0


@dataclass(slots=True)
class PodMetadata:
    """Pod metadata, by pod UID and container or volume name."""

    pods: dict[str, RequestsAndLimits] = field(default_factory=dict)
    containers: dict[tuple[str, str], RequestsAndLimits] = field(default_factory=dict)
    ids: dict[tuple[str, str], str] = field(default_factory=dict)
    volumes: dict[tuple[str, str], Mapping[str, Any]] = field(default_factory=dict)
    node: NodeCapacity = NodeCapacity()


def facts_of(pods: Iterable[Mapping[str, Any]], node: NodeCapacity) -> PodMetadata:
    """Extract the metadata, requests and limits of Pod objects. ``node`` is the capacity of their node."""
    facts = PodMetadata(node=node)
    for pod in pods:
        uid, spec, status = pod["metadata"]["uid"], pod.get("spec") or {}, pod.get("status") or {}
        allowances = []
        for container in spec.get("containers") or ():
            found = _allowance(container.get("resources") or {})
            facts.containers[uid, container["name"]] = found
            allowances.append(found)
        if allowances:
            # one container without a limit has none for the whole pod
            values = {
                name: sum(amounts) if all(amounts) else 0.0
                for name in RequestsAndLimits.__dataclass_fields__
                if (amounts := [getattr(allowance, name) for allowance in allowances])
            }
            facts.pods[uid] = RequestsAndLimits(**values)
        for key in ("initContainerStatuses", "containerStatuses"):
            for entry in status.get(key) or ():
                facts.ids[uid, entry["name"]] = plain_id(entry)
        for volume in spec.get("volumes") or ():
            facts.volumes[uid, volume["name"]] = volume
    return facts


def size_of(node: Mapping[str, Any]) -> NodeCapacity:
    """Return a node's capacity."""
    capacity = (node.get("status") or {}).get("capacity") or {}
    return NodeCapacity(_amount(capacity.get("cpu")), _amount(capacity.get("memory")))


def _allowance(resources: Mapping[str, Any]) -> RequestsAndLimits:
    requests, limits = resources.get("requests") or {}, resources.get("limits") or {}
    return RequestsAndLimits(*(_amount(part.get(name)) for name in ("cpu", "memory") for part in (requests, limits)))


def _amount(text: Any) -> float:
    return Quantity.parse(text).as_float() if text is not None else 0.0


def volume_type(volume: Mapping[str, Any]) -> str:
    """Return a volume's type, or "" for types that are not distinguished."""
    return next((kind for kind in (*VOLUMES, CLAIM) if volume.get(kind) is not None), "")
