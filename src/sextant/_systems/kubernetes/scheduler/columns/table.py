"""The node table: a stable slot per node, an array per resource, and dictionary-encoded labels and taints.

A node keeps its slot for life, and freed slots are reused. A fork shares no mutable state with its origin.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.labels import Requirement
from sextant._systems.kubernetes.scheduler.columns.nodelabels import LabelColumn, ValueColumn, satisfying
from sextant._systems.kubernetes.scheduler.columns.pod_counts import NamespaceFinder, PodCounts
from sextant._systems.kubernetes.scheduler.columns.sparse_sums import Numbers, SparseSums
from sextant._systems.kubernetes.scheduler.fields import values_at
from sextant._systems.kubernetes.scheduler.podinfo import HostPort, PodInfo, amount
from sextant._systems.kubernetes.scheduler.selectors import NodeTerm, Taint
from sextant._systems.kubernetes.scheduler.volume_requirements import CsiVolume

Mask = NDArray[np.bool_]

FIRST_CAPACITY = 16
PODS = "pods"
MAX_CHARGE = 1 << 50
"""The cap on a single resource request, above any node's capacity.

A larger value would make other requests vanish from the floating-point sum.
"""
MAX_GROWTH = 256
MAX_MASKS = 2048
MAX_JOURNAL = 4096


class CsiState(NamedTuple):
    """A node's CSI drivers with the number of volumes that each can attach, and its VolumeAttachments."""

    limits: tuple[tuple[str, float], ...] = ()
    attachments: frozenset[CsiVolume] = frozenset()


NO_CSI = CsiState()


@dataclass(slots=True)
class NodeSlot:
    """The per-node data that is not stored in arrays: selected Node fields, its pods and its used host ports."""

    name: str
    labels: Mapping[str, str]
    taints: tuple[Taint, ...]
    unschedulable: bool
    ports: list[HostPort] = field(default_factory=list)
    images: Mapping[str, int] = field(default_factory=dict)
    """Image sizes by name."""
    csi: CsiState = NO_CSI
    fields: JSONMapping = field(default_factory=dict)
    """The values of the Node fields that plug-ins request through ``node_fields``, by dotted path."""
    pods: dict[str, PodInfo] = field(default_factory=dict)


class Columns:
    """The scheduler's view of all nodes and of the pods assigned to them, in columnar form."""

    def __init__(self, node_fields: Sequence[str] = ()) -> None:
        self.capacity = FIRST_CAPACITY
        self.live: Mask = np.zeros(FIRST_CAPACITY, dtype=np.bool_)
        self.allocatable: dict[str, Numbers] = {}
        self.requested: dict[str, Numbers] = {}
        self.nonzero: dict[str, Numbers] = {}
        self.slots: list[NodeSlot | None] = [None] * FIRST_CAPACITY
        self.slot_of: dict[str, int] = {}
        self.taints: ValueColumn[tuple[Taint, ...]] = ValueColumn(FIRST_CAPACITY, ())
        self.cordoned: Mask = np.zeros(FIRST_CAPACITY, dtype=np.bool_)
        self.namespaces = NamespaceFinder()
        self.features: ValueColumn[frozenset[str]] = ValueColumn(FIRST_CAPACITY, frozenset())
        self.volume_limits: ValueColumn[tuple[tuple[str, float], ...]] = ValueColumn(FIRST_CAPACITY, ())
        self.lowest_priority: Numbers = np.full(FIRST_CAPACITY, np.inf)
        self.images = SparseSums(FIRST_CAPACITY)
        """Image size in bytes per node, by image name."""
        self.held = SparseSums(FIRST_CAPACITY)
        """Per-node usage counts of exclusive resources.

        The keys ``HostPort``, ``("port", protocol, port)``, ``("claim", namespace, name)``, ``("group", key)``,
        ``Disk`` and ``CsiVolume`` count pods; ``("driver", name)`` counts distinct volumes.
        """
        self.pod_counts = PodCounts(FIRST_CAPACITY)
        self.revision = 0
        """Incremented whenever a pod is added or removed."""
        self._node_fields = node_fields
        self._node_version = 0
        self._journal: list[int] = []
        self._labels: dict[str, LabelColumn] = {}
        self._fields: dict[str, ValueColumn[Any]] = {}
        self._masks: dict[object, Mask] = {}
        self._waiting: dict[str, dict[str, PodInfo]] = {}
        self._waits_at: dict[str, str] = {}

    @property
    def node_count(self) -> int:
        return len(self.slot_of)

    @property
    def version(self) -> int:
        """Increases when a node or namespace changes or a new affinity term appears, invalidating cached results."""
        return self._node_version + self.namespaces.version + self.pod_counts.terms_version

    @property
    def node_version(self) -> int:
        """Increases when a node is added, changed or removed."""
        return self._node_version

    def changed_since(self, revision: int) -> list[int] | None:
        """Return the slots whose pods changed after ``revision``, or None if that is no longer known."""
        start = len(self._journal) - (self.revision - revision)
        return None if start < 0 else self._journal[start:]

    def fork(self) -> Columns:
        """Return an independent copy, for simulations."""
        twin = Columns(self._node_fields)
        twin.capacity, twin.slot_of, twin.namespaces = self.capacity, dict(self.slot_of), deepcopy(self.namespaces)
        for name in ("live", "cordoned", "lowest_priority", "allocatable", "requested", "nonzero"):
            setattr(twin, name, deepcopy(getattr(self, name)))
        for name in ("taints", "features", "volume_limits", "images", "held", "pod_counts"):
            setattr(twin, name, getattr(self, name).fork())
        twin.slots = [slot and replace(slot, ports=list(slot.ports), pods=dict(slot.pods)) for slot in self.slots]
        twin._waiting = {node: dict(pods) for node, pods in self._waiting.items()}
        twin._waits_at = dict(self._waits_at)
        return twin

    # ------------------------------------------------------------------------------------------------------------ nodes
    def node(self, index: int) -> NodeSlot:
        """Return the node at a slot index, which must be in use."""
        slot = self.slots[index]
        assert slot is not None, "the slot is live"
        return slot

    def set_node(self, node: JSONMapping, csi: CsiState = NO_CSI) -> None:
        """Add or update a node in the scheduler cache, accounting for pods already bound to it.

        ``csi`` holds the node's CSI volume limits and attachments.
        """
        name, status = node["metadata"]["name"], node.get("status") or {}
        index = self.slot_of.get(name)
        if index is None:
            index = self._claim_slot(name)
        old = self.slots[index]
        self.slots[index] = slot = _slot(node)
        slot.csi, slot.fields = csi, values_at(node, self._node_fields)
        if old is not None:
            slot.ports, slot.pods = old.ports, old.pods
            self._count_node(old, index, -1)
        self._count_node(slot, index, 1)
        for key, column in self._labels.items():
            column.set(index, slot.labels.get(key))
        self.taints.set(index, slot.taints)
        self.features.set(index, frozenset(status.get("declaredFeatures") or ()))
        self.volume_limits.set(index, csi.limits)
        self.cordoned[index] = slot.unschedulable
        self._set_allocatable(index, status.get("allocatable") or {})
        for pod in self._waiting.pop(name, {}).values():
            del self._waits_at[pod.uid]
            self._count(pod, index)

    def remove_node(self, name: str) -> None:
        index = self.slot_of.pop(name, None)
        if index is None:
            return
        slot = self.node(index)
        for pod in list(slot.pods.values()):
            self.remove_pod(pod.uid)
            self._wait(pod, name)
        self._count_node(slot, index, -1)
        self.live[index] = self.cordoned[index] = False
        self.slots[index] = None
        for column in self._value_columns():
            column.clear(index)
        self._set_allocatable(index, {})

    def _count_node(self, slot: NodeSlot, index: int, sign: int) -> None:
        self._node_version += 1
        self._masks.clear()
        self._fields.clear()
        for image, size in slot.images.items():
            self.images.add(image, index, sign * size)
        self._attach(slot.csi.attachments, index, sign)

    def label(self, key: str) -> LabelColumn:
        """Return the dictionary-encoded column of each node's value for the label ``key``."""
        column = self._labels.get(key)
        if column is None:
            column = self._labels[key] = ValueColumn(self.capacity, None)
            for index, slot in self.indexed_slots():
                column.set(index, slot.labels.get(key))
        return column

    def field(self, path: str) -> ValueColumn[Any]:
        """Return the column of each node's value for a field.

        ``path`` must be in a plug-in's ``node_fields``, and the values must be hashable.
        """
        if path not in self._fields:
            if path not in self._node_fields:
                raise KeyError(f"{path} is not among the node_fields {list(self._node_fields)}")
            column: ValueColumn[Any] = ValueColumn(self.capacity, None)
            for index, slot in self.indexed_slots():
                column.set(index, slot.fields.get(path))
            self._fields[path] = column
        return self._fields[path]

    def matching(self, terms: tuple[NodeTerm, ...] | None) -> Mask:
        """Return the mask of nodes that match any of the node selector ``terms``; None matches all nodes.

        The result is cached and must not be modified.
        """
        if terms is None:
            return self.live
        mask = self._masks.get(terms)
        if mask is None:
            mask = np.zeros(self.capacity, dtype=np.bool_)
            for term in terms:
                mask |= self._matching_all(term)
            if len(self._masks) >= MAX_MASKS:
                self._masks.clear()
            self._masks[terms] = mask
        return mask

    def _matching_all(self, term: NodeTerm) -> Mask:
        if not term.labels and not term.fields:
            return np.zeros(self.capacity, dtype=np.bool_)
        mask = self.live.copy()
        for requirement in term.labels:
            mask &= satisfying(self.label(requirement.key), requirement)
        for requirement in term.fields:
            mask &= self._named(requirement)
        return mask

    def _named(self, requirement: Requirement) -> Mask:
        named = self.where(self.slot_of[name] for name in requirement.values if name in self.slot_of)
        return named if requirement.operator == "in" else ~named

    # ------------------------------------------------------------------------------------------------------------- pods
    def add_pod(self, pod: PodInfo, node: str) -> None:
        """Add a bound or assumed pod to a node. Idempotent."""
        self.remove_pod(pod.uid)
        index = self.slot_of.get(node)
        if index is None:
            self._wait(pod, node)
            return
        self._count(pod, index)

    def refresh_pod(self, pod: PodInfo) -> None:
        """Replace a cached pod with a newer version whose scheduling-relevant fields (``footprint``) are unchanged."""
        self.node(self.pod_counts.refresh(pod)).pods[pod.uid] = pod

    def remove_pod(self, uid: str) -> None:
        if (node := self._waits_at.pop(uid, None)) is not None:
            del self._waiting[node][uid]
            if not self._waiting[node]:
                del self._waiting[node]
        entry = self.pod_counts.find(uid)
        if entry is None:
            return
        pod, index = entry
        self.pod_counts.remove(uid)
        self._charge(pod, index, sign=-1)
        slot = self.node(index)
        del slot.pods[uid]
        for port in pod.host_ports:
            slot.ports.remove(port)
        self.lowest_priority[index] = min((pod.priority for pod in slot.pods.values()), default=np.inf)

    @contextmanager
    def trying(self, added: Iterable[tuple[PodInfo, str]] = (), removed: Iterable[PodInfo] = ()) -> Iterator[None]:
        """Context manager that temporarily changes the pods in the scheduler cache, for a simulation.

        ``added`` are (pod, node name) pairs, and ``removed`` are pods. The block must not await, or other tasks would
        see the change.
        """
        guests = [(pod, node) for pod, node in added if self.pod(pod.uid) is None]
        absent = [entry for pod in removed if (entry := self.pod_counts.find(pod.uid))]
        for pod, _ in absent:
            self.remove_pod(pod.uid)
        for pod, node in guests:
            self.add_pod(pod, node)
        try:
            yield
        finally:
            for pod, _ in guests:
                self.remove_pod(pod.uid)
            for pod, index in absent:
                self.add_pod(pod, self.node(index).name)

    def pod(self, uid: str) -> PodInfo | None:
        """Return an added pod by UID, or None."""
        entry = self.pod_counts.find(uid)
        return None if entry is None else entry[0]

    # ---------------------------------------------------------------------------------------------------------- columns
    def column(self, table: dict[str, Numbers], resource: str) -> Numbers:
        """Return the per-node array of ``resource`` from ``table``, such as ``allocatable`` or ``requested``.

        A missing array is created with zeros.
        """
        if resource not in table:
            table[resource] = np.zeros(self.capacity)
        return table[resource]

    def where(self, holds: Iterable[int]) -> Mask:
        """Return a node mask that is true at the given slot indexes."""
        mask = np.zeros(self.capacity, dtype=np.bool_)
        mask[list(holds)] = True
        return mask

    def indexed_slots(self) -> Iterable[tuple[int, NodeSlot]]:
        """Yield (slot index, node) for every node in the table."""
        return ((index, slot) for index, slot in enumerate(self.slots) if slot is not None)

    def _value_columns(self) -> Iterable[ValueColumn[Any]]:
        return self.taints, self.features, self.volume_limits, *self._labels.values()

    def _wait(self, pod: PodInfo, node: str) -> None:
        self._waiting.setdefault(node, {})[pod.uid] = pod
        self._waits_at[pod.uid] = node

    def _count(self, pod: PodInfo, index: int) -> None:
        self.pod_counts.add(pod, index)
        self._charge(pod, index, sign=1)
        slot = self.node(index)
        slot.pods[pod.uid] = pod
        slot.ports.extend(pod.host_ports)
        self.lowest_priority[index] = min(self.lowest_priority[index], pod.priority)

    def _charge(self, pod: PodInfo, index: int, *, sign: int) -> None:
        for resource, value in pod.requests.items():
            self.column(self.requested, resource)[index] += sign * min(value, MAX_CHARGE)
        for resource, value in pod.nonzero.items():
            self.column(self.nonzero, resource)[index] += sign * min(value, MAX_CHARGE)
        self.column(self.requested, PODS)[index] += sign
        for port in pod.host_ports:
            self.held.add(port, index, sign)
            self.held.add(("port", port.protocol, port.port), index, sign)
        for claim in pod.claims:
            self.held.add(("claim", pod.namespace, claim), index, sign)
        for disk in pod.disks:
            self.held.add(disk, index, sign)
        if pod.group and not pod.is_leaving:
            self.held.add(("group", pod.group), index, sign)
        self._attach(pod.volumes.attached, index, sign)
        self.revision += 1
        self._journal.append(index)
        if len(self._journal) > MAX_JOURNAL:
            del self._journal[: MAX_JOURNAL // 2]

    def _attach(self, volumes: Iterable[CsiVolume], index: int, sign: int) -> None:
        for volume in volumes:
            is_first_or_last_user = self.held.add(volume, index, sign) == max(sign, 0)
            if is_first_or_last_user:
                self.held.add(("driver", volume.driver), index, sign)

    def _set_allocatable(self, index: int, allocatable: Mapping[str, str]) -> None:
        for column in self.allocatable.values():
            column[index] = 0
        for resource, text in allocatable.items():
            self.column(self.allocatable, resource)[index] = amount(resource, text)

    def _claim_slot(self, name: str) -> int:
        if len(self.slot_of) == self.capacity:
            self._grow()
        index = int(np.argmin(self.live))
        self.live[index] = True
        self.slot_of[name] = index
        return index

    def _grow(self) -> None:
        # every cycle pays for empty slots, so there are few
        added = min(self.capacity, MAX_GROWTH)
        self.capacity += added
        self.live = np.concatenate([self.live, np.zeros(added, dtype=np.bool_)])
        self.cordoned = np.concatenate([self.cordoned, np.zeros(added, dtype=np.bool_)])
        self.slots.extend([None] * added)
        self.lowest_priority = np.concatenate([self.lowest_priority, np.full(added, np.inf)])
        for column in self._value_columns():
            column.grow(added)
        for table in (self.allocatable, self.requested, self.nonzero):
            for resource, numbers in table.items():
                table[resource] = np.concatenate([numbers, np.zeros(added)])
        for counts in (self.pod_counts, self.images, self.held):
            counts.grow(self.capacity)


def _slot(node: JSONMapping) -> NodeSlot:
    meta, spec = node["metadata"], node.get("spec") or {}
    taints = tuple((taint["key"], taint.get("value") or "", taint["effect"]) for taint in spec.get("taints") or ())
    images = {
        name: int(image.get("sizeBytes") or 0)
        for image in (node.get("status") or {}).get("images") or ()
        for name in image.get("names") or ()
    }
    return NodeSlot(meta["name"], meta.get("labels") or {}, taints, bool(spec.get("unschedulable")), images=images)
