"""Computes a pod's volume constraints from the cached claims, volumes and storage classes."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.labels import Requirement
from sextant._shared.kube.apimachinery.meta import annotations, controller_of, key_of
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.resources import (
    CSIDRIVERS,
    CSISTORAGECAPACITIES,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    STORAGECLASSES,
)
from sextant._shared.kube.kinds.defaultclass import storage_class_of
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.requests import amount
from sextant._systems.kubernetes.scheduler.selectors import NodeTerm, label_selector, node_terms
from sextant._systems.kubernetes.scheduler.volume_requirements import (
    CsiVolume,
    Place,
    UnboundClaim,
    VolumeCandidate,
    VolumeNeeds,
)

SELECTED_NODE = "volume.kubernetes.io/selected-node"
BIND_COMPLETED = "pv.kubernetes.io/bind-completed"
NO_PROVISIONER = "kubernetes.io/no-provisioner"
ZONE_LABELS = {
    "topology.kubernetes.io/zone": "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region": "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone": "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region": "topology.kubernetes.io/region",
}
"""The zone and region labels, each with the label used as a fallback on nodes that lack it."""
_WITHOUT_ZONE = NodeTerm(tuple(Requirement(key, "!") for key in ZONE_LABELS), ())
_EVERY_NODE = (Requirement("metadata.name", "notin"),)


class AssumedBinding(NamedTuple):
    """An assumed binding of a claim: to an existing volume, or to one to be provisioned for ``node``."""

    volume: str
    node: str


class _UnschedulableError(Exception):
    """The pod is currently unschedulable on any node; the message says why."""


class Storage:
    def __init__(self, informers: InformerFactory) -> None:
        self.informers = [
            informers.informer(resource_type)
            for resource_type in (
                PERSISTENTVOLUMECLAIMS,
                PERSISTENTVOLUMES,
                STORAGECLASSES,
                CSIDRIVERS,
                CSISTORAGECAPACITIES,
            )
        ]
        self.claims, self.volumes, self._classes, self._drivers, self._pools = (
            informer.store for informer in self.informers
        )
        self.volumes.add_index("claim", lambda volume: [claim_of(volume)])
        self.promises: dict[str, dict[str, AssumedBinding]] = {}
        """The assumed bindings, by pod UID and claim key."""

    def complete(self, pod: PodInfo) -> PodInfo:
        """Return the pod with the node constraints of its volume claims."""
        try:
            claims = [self._usable(pod, name) for name in dict.fromkeys(pod.claims)]
            volumes = [self._volume_of(claim) for claim in claims if is_bound(claim)]
            unbound = tuple(self._unbound(claim) for claim in claims if not is_bound(claim))
        except _UnschedulableError as why:
            return replace(pod, volumes=VolumeNeeds(refusal=str(why)))
        attached = self.attached(pod)
        needs = VolumeNeeds(
            zones=tuple(terms for volume in volumes for terms in _zones_of(volume)),
            unbound=unbound,
            exclusive=tuple(
                claim["metadata"]["name"]
                for claim in claims
                if "ReadWriteOncePod" in claim["spec"].get("accessModes", ())
            ),
            attached=attached,
            required_drivers=tuple(
                volume.driver for volume in attached if self._driver(volume.driver).get("preventPodSchedulingIfMissing")
            ),
        )
        return replace(pod, volumes=needs, volume_selectors=tuple(filter(None, map(node_affinity_of, volumes))))

    def attached(self, pod: PodInfo) -> frozenset[CsiVolume]:
        """Return the pod's CSI volumes that count against attach limits. An unbound claim counts as one volume."""
        found: set[CsiVolume] = set()
        for claim in filter(None, (self.claims.get(f"{pod.namespace}/{name}") for name in pod.claims)):
            if claim["spec"].get("volumeName"):
                found.update(self.csi_volume(claim["spec"]["volumeName"]))
            elif storage_class := self._classes.get(storage_class_of(claim)):
                found.add(CsiVolume(storage_class["provisioner"], key_of(claim)))
        return frozenset(found)

    def csi_volume(self, name: str) -> Iterator[CsiVolume]:
        if (volume := self.volumes.get(name)) and (source := volume["spec"].get("csi")):
            yield CsiVolume(source["driver"], source["volumeHandle"])

    def _driver(self, name: str) -> JSONMapping:
        return (self._drivers.get(name) or {}).get("spec") or {}

    def _usable(self, pod: PodInfo, name: str) -> JSONObject:
        claim, is_ephemeral = self.claims.get(f"{pod.namespace}/{name}"), name in pod.ephemeral_claims
        if claim is None and is_ephemeral:
            raise _UnschedulableError(
                f'waiting for ephemeral volume controller to create the persistentvolumeclaim "{name}"'
            )
        if claim is None:
            raise _UnschedulableError(f'persistentvolumeclaim "{name}" not found')
        if "deletionTimestamp" in claim["metadata"]:
            raise _UnschedulableError(f'persistentvolumeclaim "{name}" is being deleted')
        if is_ephemeral and (controller_of(claim) or {}).get("uid") != pod.uid:
            raise _UnschedulableError(f"PVC {key_of(claim)} was not created for pod {pod.key} (pod is not owner)")
        return claim

    def _volume_of(self, claim: JSONObject) -> JSONObject:
        name, wanted = claim["metadata"]["name"], claim["spec"]["volumeName"]
        if _phase(claim) != "Lost" and (volume := self.volumes.get(wanted)):
            return volume
        raise _UnschedulableError(f'persistentvolumeclaim "{name}" bound to non-existent persistentvolume "{wanted}"')

    def _unbound(self, claim: JSONObject) -> UnboundClaim:
        storage_class = self._classes.get(storage_class_of(claim)) or {}
        if claim["spec"].get("volumeName") or storage_class.get("volumeBindingMode") != "WaitForFirstConsumer":
            raise _UnschedulableError("pod has unbound immediate PersistentVolumeClaims")
        key, size = key_of(claim), _wanted_size(claim)
        unbound = partial(UnboundClaim, claim["metadata"]["name"], storage_class_of(claim), size)
        promised = {name: one for promises in self.promises.values() for name, one in promises.items()}
        own = promised.get(key) or AssumedBinding("", annotations(claim).get(SELECTED_NODE, ""))
        if own.node and not own.volume:
            return unbound((), (NodeTerm((), (Requirement("metadata.name", "in", (own.node,)),)),), None)
        reserved = [
            volume
            for volume in (self.volumes.get(own.volume), *self.volumes.by_index("claim", key))
            if volume and suits(volume, claim)
        ]
        if reserved:
            return unbound(_offers(reserved[:1]), (), None)
        taken = {binding.volume for binding in promised.values()}
        free = (
            volume
            for volume in self.volumes.by_index("claim", "")
            if key_of(volume) not in taken and suits(volume, claim)
        )
        return unbound(_offers(free), _provisionable(storage_class), self._pools_of(storage_class, size))

    def _pools_of(self, storage_class: JSONObject, size: int) -> tuple[VolumeCandidate, ...] | None:
        if not self._driver(storage_class["provisioner"]).get("storageCapacity"):
            return None
        return tuple(
            VolumeCandidate(
                key_of(capacity),
                amount("storage", capacity.get("capacity", 0)),
                (NodeTerm(label_selector(capacity["nodeTopology"]).requirements, _EVERY_NODE),),
            )
            for capacity in self._pools.list()
            if capacity["storageClassName"] == key_of(storage_class)
            and "nodeTopology" in capacity
            and amount("storage", capacity.get("maximumVolumeSize", capacity.get("capacity", 0))) >= size
        )


def is_bound(claim: JSONObject) -> bool:
    """Whether the volume controller has completed the claim's binding. Naming a volume is not enough."""
    return bool(claim["spec"].get("volumeName")) and BIND_COMPLETED in annotations(claim)


def claim_of(volume: JSONObject) -> str:
    """Return the ``namespace/name`` of a PersistentVolume's ``claimRef``, or "" if it has none."""
    reference = volume["spec"].get("claimRef")
    return f"{reference.get('namespace')}/{reference.get('name')}" if reference else ""


def node_affinity_of(volume: JSONObject) -> JSONMapping | None:
    return (volume["spec"].get("nodeAffinity") or {}).get("required")


def suits(volume: JSONObject, claim: JSONObject) -> bool:
    """Whether a volume satisfies the claim and is not left over from an earlier claim."""
    has, wants = volume["spec"], claim["spec"]
    selector = wants.get("selector")
    may_be_chosen = (
        _phase(volume) == "Available"
        and set(wants.get("accessModes") or ()) <= set(has.get("accessModes") or ())
        and (selector is None or label_selector(selector).matches(volume["metadata"].get("labels") or {}))
    )
    return (
        (may_be_chosen or claim_of(volume) == key_of(claim))
        and "deletionTimestamp" not in volume["metadata"]
        and (has.get("claimRef") or {}).get("uid") in (None, "", claim["metadata"].get("uid"))
        and storage_class_of(volume) == storage_class_of(claim)
        and has.get("volumeMode", "Filesystem") == wants.get("volumeMode", "Filesystem")
        and (has.get("volumeAttributesClassName") or "") == (wants.get("volumeAttributesClassName") or "")
        and _size(volume) >= _wanted_size(claim)
    )


def _phase(holder: JSONObject) -> str:
    return (holder.get("status") or {}).get("phase") or ""


def _size(volume: JSONObject) -> int:
    return amount("storage", volume["spec"].get("capacity", {}).get("storage", 0))


def _wanted_size(claim: JSONObject) -> int:
    return amount("storage", claim["spec"].get("resources", {}).get("requests", {}).get("storage", 0))


def _offers(volumes: Iterable[JSONObject]) -> tuple[VolumeCandidate, ...]:
    return tuple(
        VolumeCandidate(key_of(volume), _size(volume), node_terms(node_affinity_of(volume)))
        for volume in sorted(volumes, key=_size)
    )


def _provisionable(storage_class: JSONObject) -> Place:
    if storage_class["provisioner"] == NO_PROVISIONER:
        return ()
    return tuple(map(_topology, storage_class.get("allowedTopologies") or ())) or None


def _topology(term: JSONMapping) -> NodeTerm:
    expressions = term.get("matchLabelExpressions") or ()
    return NodeTerm(
        tuple(Requirement(expression["key"], "in", tuple(sorted(expression["values"]))) for expression in expressions),
        (),
    )


def _zones_of(volume: JSONObject) -> Iterator[tuple[NodeTerm, ...]]:
    """Yield node terms for a volume's zone labels, split at ``__``. A node without zone labels matches all."""
    for key, value in (volume["metadata"].get("labels") or {}).items():
        if key in ZONE_LABELS:
            inside = Requirement(key, "in", tuple(sorted(value.split("__"))))
            renamed = (Requirement(key, "!"), inside._replace(key=ZONE_LABELS[key]))
            yield NodeTerm((inside,), ()), NodeTerm(renamed, ()), _WITHOUT_ZONE
