"""Localities, and the topology labels that Istio adds to those of proxies and endpoints."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from sextant._systems.mesh.model.config import Config, walk
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.kinds import ISTIO_KINDS
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import services_in

TOPOLOGY_LABELS: Final = ("topology.kubernetes.io/region", "topology.kubernetes.io/zone", "topology.istio.io/subzone")
NODE_LABEL: Final = "kubernetes.io/hostname"


class Locality(NamedTuple):
    region: str = ""
    zone: str = ""
    sub_zone: str = ""


def pod_locality(world: World, pod: Config) -> Locality:
    if label := pod.labels.get("topology.istio.io/locality") or pod.labels.get("istio-locality"):
        return Locality(*label.split(".")[:3])
    node = world.get("Node", "", pod.spec["nodeName"])
    return Locality(*(node.labels.get(key, "") for key in TOPOLOGY_LABELS)) if node else Locality()


def augmented(world: World, labels: Mapping[str, str], locality: Locality, node: str = "") -> Mapping[str, str]:
    """Return ``labels`` with the topology labels of a locality and of the node with the name ``node``.

    The node's label keeps replicas from sharing their configuration, so it is added only if something depends on it.
    """
    added = {key: value for key, value in zip(TOPOLOGY_LABELS, locality, strict=True) if value}
    if node and depends_on_nodes(world):
        added[NODE_LABEL] = node
    return {**labels, **added} if added else labels


@derived
def depends_on_nodes(world: World) -> bool:
    """Whether any setting or object tells workloads apart by their node."""
    return (
        _names_node_label(world.settings.locality_lb_setting)
        or any(service.prefers_node or service.is_node_local for service in services_in(world, ""))
        or any(_mentions_nodes(world, config) for kind in ISTIO_KINDS for config in world.all(kind))
    )


@derived
def _mentions_nodes(_world: World, config: Config) -> bool:
    return _names_node_label(config.spec)


def _names_node_label(spec: object) -> bool:
    return any(
        name == NODE_LABEL or (name == "failoverPriority" and any(str(key).startswith(NODE_LABEL) for key in value))
        for _, name, value in walk(spec)
    )
