"""The nodes that Karpenter's NodePools offer. Upstream counterpart: ``provisioning/scheduling``.

A node's labels meet the requirements of both the pool and the pod. A pod may ask for a well-known label that the pool
leaves open, but for no other. There is one offer for each zone, and for each value of the pod's other topology keys:
the scheduler then tells which of them suits the pod's volumes, affinities and spread.
"""

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import Requirement
from sextant._shared.kube.client.resources import NODES, ResourceType
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.selectors import HOSTNAME, ZONE, node_term, node_terms
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.copy.nodes.machines import INSTANCE_TYPE, SPECIAL, USUAL, Shape, property_of
from sextant._tools.plan.copy.nodes.templates import NodeTemplate, Offer, amounts, ready_last, zone_of
from sextant._tools.plan.model import Snapshot

NODEPOOLS = ResourceType("karpenter.sh", "v1", "nodepools", "NodePool", namespaced=False)
POOL_LABEL = "karpenter.sh/nodepool"
_KNOWN_VALUES = {
    "kubernetes.io/arch": ["amd64", "arm64"],
    "kubernetes.io/os": ["linux", "windows"],
    "karpenter.sh/capacity-type": ["on-demand", "spot", "reserved"],
}
_ALIASES = {
    "beta.kubernetes.io/arch": "kubernetes.io/arch",
    "beta.kubernetes.io/os": "kubernetes.io/os",
    "beta.kubernetes.io/instance-type": INSTANCE_TYPE,
    "failure-domain.beta.kubernetes.io/region": "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone": ZONE,
    "topology.ebs.csi.aws.com/zone": ZONE,
    "topology.ebs.csi.eks.amazonaws.com/zone": ZONE,
    "topology.disk.csi.azure.com/zone": ZONE,
    "topology.gke.io/zone": ZONE,
}
_INHERITED = ("topology.kubernetes.io/region", "eks.amazonaws.com/compute-type", "kubernetes.azure.com/")
_UNKNOWN_DISK_BYTES = 1 << 40

type Requirements = Mapping[str, Sequence[Requirement]]
"""By label."""


def node_pools(snapshot: Snapshot, mirror: Mirror) -> list[NodePool]:
    """Return the pools that provision, as the change has left them, the heaviest first."""
    models = ready_last(snapshot.of(NODES))
    pools = [
        NodePool(pool, models, mirror.objects(NODES))
        for pool in sorted(mirror.objects(NODEPOOLS), key=lambda pool: (-_spec(pool).get("weight", 0), meta.name(pool)))
        if not (meta.deletion_timestamp(pool) or condition(pool, "Ready", "False") or "replicas" in _spec(pool))
    ]
    if not snapshot.has_seen(NODEPOOLS):
        pools.append(UnknownPool("Karpenter's NodePools could not be read", models))
    return pools


class NodePool:
    """One of Karpenter's NodePools, as a group that offers nodes.

    ``models`` are the source's nodes. Of the copy's current ``nodes``, the pool's count against its limits.
    """

    def __init__(self, pool: JSONObject, models: Sequence[JSONObject], nodes: Iterable[JSONObject]) -> None:
        name = meta.name(pool)
        template = _spec(pool).get("template") or {}
        self.ref = ObjectRef(NODEPOOLS.kind, "", name, NODEPOOLS.group)
        self.headroom = amounts(_spec(pool).get("limits"))
        for node in (
            node for node in nodes if meta.labels(node).get(POOL_LABEL) == name and not meta.deletion_timestamp(node)
        ):
            used = {**NodeTemplate.like(node).capacity, "nodes": 1}
            self.headroom = {resource: left - used.get(resource, 0) for resource, left in self.headroom.items()}
        expressions = list(map(_with_strict_bound, _spec(template).get("requirements") or ()))
        labels = {**meta.labels(template), "karpenter.sh/registered": "true", "karpenter.sh/initialized": "true"}
        labels |= {POOL_LABEL: name} if name else {}
        match _spec(template).get("nodeClassRef"):
            case {"group": str(api_group), "kind": str(kind), "name": str(node_class)}:
                labels[f"{api_group}/{kind.lower()}"] = node_class
        self._requirements = [*node_term({"matchExpressions": expressions}).labels, *_equalities(labels)]
        self._defined = _by_label(self._requirements)
        self._taints = _spec(template).get("taints") or ()
        managed = [node for node in models if POOL_LABEL in meta.labels(node)]
        own = [node for node in managed if meta.labels(node)[POOL_LABEL] == name]
        self._model = (own or managed or [{}])[-1]
        self._machines = {meta.labels(node).get(INSTANCE_TYPE, ""): NodeTemplate.like(node) for node in managed + own}
        self._zones = {zone_of(labels): labels for labels in map(meta.labels, models) if zone_of(labels)}

    def offers(self, pod: PodInfo) -> Iterator[Offer]:
        known_zones = sorted({*self._zones, *_named(self._defined.get(ZONE, ())), *_volume_zones(pod)})
        for wanted in _alternatives(pod):
            required = _by_label([*self._requirements, *wanted])
            for labels in self._placements(pod, required, known_zones):
                zone = labels.get(ZONE)
                doubt = f"whether {self.ref} reaches the zone {zone} is not known"
                sizes = [*self._seen(labels, required), *self._shaped(USUAL, labels, required, {})]
                sizes.sort(key=lambda size: (size.capacity.get("cpu", 0), size.capacity.get("memory", 0)))
                yield Offer(sizes, doubt if zone and zone not in known_zones else "")
                special = list(self._shaped(SPECIAL, labels, required, pod.requests))
                yield Offer(special, f"whether {self.ref} has a machine type for it is not known")

    def _may_set(self, label: str) -> bool:
        return label in self._defined or label == ZONE

    def _placements(self, pod: PodInfo, required: Requirements, zones: list[str]) -> Iterator[dict[str, str]]:
        """Yield the choices of the labels that do not depend on the machine."""
        varied = {
            ZONE,
            *(term.topology_key for term in (*pod.near, *pod.away)),
            *(one.topology_key for one in pod.spread),
        }
        choices = {}
        for label in sorted({*required, *_KNOWN_VALUES, ZONE}):
            if label in _KNOWN_VALUES or (self._may_set(label) and not property_of(label)):
                requirements = required.get(label, ())
                values = _KNOWN_VALUES.get(label) or [*(zones if label == ZONE else ()), *_named(requirements)]
                allowed = _allowed(values, requirements)
                if allowed:
                    choices[label] = allowed if label in varied else allowed[:1]
        inherited = {key: value for key, value in meta.labels(self._model).items() if key.startswith(_INHERITED)}
        for chosen in itertools.product(*choices.values()):
            labels = dict(zip(choices, chosen, strict=True))
            neighbour = self._zones.get(labels.get(ZONE, ""), {})
            topology = {key: value for key, value in neighbour.items() if key.endswith(("zone", "zone-id", "region"))}
            yield inherited | topology | labels

    def _seen(self, labels: dict[str, str], required: Requirements) -> Iterator[NodeTemplate]:
        """Yield the allowed ones of the machine types that Karpenter runs in the source."""
        for machine in self._machines.values():
            fixed = {key: value for key, value in machine.labels.items() if property_of(key) or key.endswith("/arch")}
            if _holds(required, labels | fixed):
                yield replace(machine, labels=_with_aliases(labels | fixed), taints=self._taints)

    def _shaped(
        self, shapes: Iterable[Shape], labels: dict[str, str], required: Requirements, devices: Mapping[str, int]
    ) -> Iterator[NodeTemplate]:
        disk = NodeTemplate.like(self._model).allocatable.get("ephemeral-storage", _UNKNOWN_DISK_BYTES)
        extras = {"ephemeral-storage": disk, **devices}
        for shape in shapes:
            chosen = dict(labels)
            for label in filter(property_of, required):
                named = [value for value in _named(required[label]) if value not in self._machines]
                if allowed := _allowed(shape.values(label, named), required[label]):
                    chosen[label] = allowed[0]
                elif shape.values(label, []):  # the machine has this label, with a value that is ruled out
                    break
            else:
                if _holds(required, chosen):
                    capacity = extras | shape.capacity
                    allocatable = extras | shape.allocatable
                    yield NodeTemplate(_with_aliases(chosen), self._taints, capacity, allocatable, self._model)


class UnknownPool(NodePool):
    """A group of which nothing is known: its nodes may have any labels and size."""

    def __init__(self, doubt: str, models: Sequence[JSONObject]) -> None:
        super().__init__({}, models, ())
        self._doubt = doubt

    def offers(self, pod: PodInfo) -> Iterator[Offer]:
        return (replace(offer, doubt=self._doubt) for offer in super().offers(pod))

    def _may_set(self, label: str) -> bool:
        return bool(label)


def _spec(obj: JSONObject) -> JSONObject:
    return obj.get("spec") or {}


def _with_strict_bound(expression: JSONObject) -> JSONObject:
    """Rewrite Karpenter's own operators, Gte and Lte."""
    if step := {"Gte": -1, "Lte": 1}.get(expression["operator"]):
        return expression | {
            "operator": expression["operator"][:2],
            "values": [str(int(expression["values"][0]) + step)],
        }
    return expression


def _equalities(labels: Mapping[str, str]) -> list[Requirement]:
    return [Requirement(key, "in", (value,)) for key, value in labels.items()]


def _alternatives(pod: PodInfo) -> list[list[Requirement]]:
    selector = _equalities(pod.node_selector)
    terms = node_terms(pod.node_affinity.get("requiredDuringSchedulingIgnoredDuringExecution"))
    return [[*selector, *term.labels] for term in terms] if terms else [selector]


def _volume_zones(pod: PodInfo) -> list[str]:
    selectors = (*pod.volumes.zones, *map(node_terms, pod.volume_selectors))
    required = _by_label(one for terms in selectors for term in terms or () for one in term.labels)
    return _named(required.get(ZONE, ()))


def _by_label(requirements: Iterable[Requirement]) -> Requirements:
    """Group requirements by their labels' current names. Those on the host name are left to the scheduler."""
    renamed = (one._replace(key=_ALIASES.get(one.key, one.key)) for one in requirements if one.key != HOSTNAME)
    return group((one.key, one) for one in renamed)


def _named(requirements: Iterable[Requirement]) -> list[str]:
    """Return candidate values for a label. If any value meets all the requirements, one of these does."""
    values: list[str] = []
    for one in requirements:
        if one.operator == "in":
            values += one.values
        elif one.operator in {"gt", "lt"} and one.values[0].isdecimal():
            values.append(str(int(one.values[0]) + (1 if one.operator == "gt" else -1)))
        elif one.operator == "exists" and one.key != ZONE:
            values.append("any")
    return values


def _allowed(values: Iterable[str], requirements: Sequence[Requirement]) -> list[str]:
    return [value for value in dict.fromkeys(values) if all(one.matches({one.key: value}) for one in requirements)]


def _holds(required: Requirements, labels: Mapping[str, str]) -> bool:
    return all(one.matches(labels) for requirements in required.values() for one in requirements)


def _with_aliases(labels: dict[str, str]) -> dict[str, str]:
    return labels | {alias: labels[label] for alias, label in _ALIASES.items() if label in labels}
