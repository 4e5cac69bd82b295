"""What a plug-in is: masks and scores over all nodes at once.

Any object with a ``name`` and a ``filter`` or a ``score`` is one. ``Plugin`` lists all else that it may have.
Upstream counterpart: k8s.io/kube-scheduler/framework; names of plug-ins and texts of reasons are upstream's.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from sextant.scheduler.columns import Columns, Mask, Numbers
from sextant.scheduler.podinfo import PodInfo

KIND = "scheduler_plugin"
MAX_NODE_SCORE = 100

Slots = NDArray[np.intp] | slice
"""An index into columns."""
ALL_SLOTS = slice(None)


class Event(StrEnum):
    """What happens in the cluster that may let a refused pod be placed."""

    NODE = "node"
    """A node came or went, or a field of it changed that some plug-in reads."""
    POD_PLACED = "pod-placed"
    POD_DELETED = "pod-deleted"
    """A pod on a node is gone. One that changes is reported as deleted and placed."""
    POD_CHANGED = "pod-changed"
    """The waiting pod itself."""
    VOLUME = "volume"
    """A volume, claim, storage class, CSI driver or storage capacity came, changed or went."""
    NAMESPACE = "namespace"
    BINDING_FAILED = "binding-failed"


@dataclass(frozen=True, slots=True)
class Change:
    """An event with the node and the pod that it is about, if any. The columns show it already."""

    event: Event
    node: str = ""
    pod: PodInfo | None = None


class Scope(Enum):
    """What a plug-in's verdict on a node depends on, and so for how long it holds for pods of one template."""

    NONE = auto()
    """All nodes pass, or score alike: the plug-in is skipped."""
    NODES = auto()
    """Node objects alone; for a score also which of them are feasible."""
    LOCAL = auto()
    """That node and the pods on it."""
    CLUSTER = auto()
    """Anything: the plug-in is asked in every cycle."""


@dataclass(frozen=True, slots=True)
class Rejection:
    """The nodes a filter turns away for one reason. ``resolvable`` is false where removing pods would not help."""

    reason: str
    nodes: Mask
    resolvable: bool = True


class FilterPlugin(Protocol):
    @property
    def name(self) -> str: ...

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]: ...


class ScorePlugin(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def weight(self) -> int: ...

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers: ...


class Plugin:
    """Every hook of a plug-in, with what happens where it is left out."""

    name = ""
    weight = 1
    events: frozenset[str] = frozenset(Event)
    """What may help the pods that it refused."""
    pod_fields: Sequence[str] = ()
    """Dotted paths whose values it finds in ``PodInfo.fields``."""
    node_fields: Sequence[str] = ()
    """Dotted paths whose values it finds in ``NodeSlot.fields``."""

    def implements(self, hook: str) -> bool:
        return getattr(type(self), hook) is not getattr(Plugin, hook)

    def begin(self, pod: PodInfo, columns: Columns) -> None:
        """A cycle starts, or preemption tries other pods on a node. What is stored on ``self`` holds until the next call."""

    def refuse(self, pod: PodInfo) -> str:
        """Return why no node will do for now, or ``""``."""
        return ""

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        """The rejections of this plug-in, possibly overlapping; a node in none of them passes."""
        return ()

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """Whole numbers of 0..100 for every slot; values outside ``feasible`` are ignored."""
        return np.zeros(columns.capacity)

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        """The queueing hint: whether one of its ``events`` is worth another attempt for a pod that it refused."""
        return True

    def reserve(self, pod: PodInfo, node: str) -> None:
        """The pod is assumed on ``node``."""

    async def pre_bind(self, pod: PodInfo, node: str) -> None:
        """Runs beside later cycles and holds the binding back until it returns; an exception cancels it."""

    def unreserve(self, pod: PodInfo, node: str) -> None:
        """The pod is not bound after all. Called in reverse order, also if ``reserve`` was not reached."""

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER

    def score_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER

    def passes(self, pod: PodInfo, columns: Columns, at: Slots) -> Mask:
        """Whether the filter lets each of these slots pass."""
        passing = columns.live[at]
        for rejection in self.filter(pod, columns):
            passing = passing & ~rejection.nodes[at]
        return passing

    def score_at(self, pod: PodInfo, columns: Columns, at: Slots) -> Numbers:
        """The scores of these slots; asked only in ``Scope.LOCAL``."""
        return self.score(pod, columns, columns.live)[at]

    def passes_on(self, pod: PodInfo, columns: Columns, slot: int) -> bool:
        """``passes`` for one slot, where plain numbers are several times faster than arrays."""
        return bool(self.passes(pod, columns, slice(slot, slot + 1))[0])

    def score_on(self, pod: PodInfo, columns: Columns, slot: int) -> float:
        """``score_at`` for one slot."""
        return float(self.score_at(pod, columns, slice(slot, slot + 1))[0])
