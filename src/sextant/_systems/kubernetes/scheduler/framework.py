"""The scheduler plug-in interface. Plug-ins filter and score all nodes at once, with NumPy arrays.

Any object with a ``name`` and a ``filter`` or ``score`` method is a plug-in; ``Plugin`` lists the optional hooks.
Upstream counterpart: k8s.io/kube-scheduler/framework, whose plug-in names and reason texts are used.
"""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

KIND = "scheduler_plugin"
MAX_NODE_SCORE = 100

Slots = NDArray[np.intp] | slice
"""A selection of node slots, usable as an index into a column."""
ALL_SLOTS = slice(None)


class Event(StrEnum):
    """A cluster event that may make an unschedulable pod schedulable."""

    NODE = "node"
    """A node was added or removed, or a node field that some plug-in reads changed."""
    POD_PLACED = "pod-placed"
    POD_DELETED = "pod-deleted"
    """An assigned pod was deleted. An update is reported as a deletion followed by a placement."""
    POD_CHANGED = "pod-changed"
    """The pending pod itself was updated."""
    VOLUME = "volume"
    """A volume, claim, storage class, CSI driver or storage capacity was added, updated or deleted."""
    DEVICE = "device"
    """A ResourceSlice, DeviceClass or DeviceTaintRule changed, or a device became free."""
    CLAIM = "claim"
    """A ResourceClaim of one pending pod appeared or changed. That pod is retried, whichever plug-in rejected it."""
    NAMESPACE = "namespace"
    BINDING_FAILED = "binding-failed"


@dataclass(frozen=True, slots=True)
class Change:
    """A cluster event with the affected node and pod, if any. The scheduler cache already reflects it."""

    event: Event
    node: str = ""
    pod: PodInfo | None = None


class Scope(Enum):
    """Declares which inputs a plug-in's result depends on.

    This decides how long the result can be reused for pods of the same template.
    """

    NONE = auto()
    """All nodes pass, or score alike: the plug-in is skipped."""
    NODES = auto()
    """The result depends only on Node objects and, for a score, on which nodes are feasible."""
    LOCAL = auto()
    """A node's result depends only on that node and the pods on it."""
    CLUSTER = auto()
    """The result may depend on anything, so the plug-in runs in every cycle."""


@dataclass(frozen=True, slots=True)
class Rejection:
    """The nodes that a filter rejects for one reason. ``resolvable`` is false if preemption would not help."""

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
    """All hooks of a scheduler plug-in, with their default behavior."""

    name = ""
    weight = 1
    events: AbstractSet[str] = frozenset(Event)
    """The events that may make a pod rejected by this plug-in schedulable (upstream's EventsToRegister)."""
    pod_fields: Sequence[str] = ()
    """Dotted paths of the pod fields that the plug-in needs in ``PodInfo.fields``."""
    node_fields: Sequence[str] = ()
    """Dotted paths of the node fields that the plug-in needs in ``NodeSlot.fields``."""

    def implements(self, hook: str) -> bool:
        return getattr(type(self), hook) is not getattr(Plugin, hook)

    def begin(self, pod: PodInfo, columns: Columns) -> None:
        """Called at the start of a cycle and of each preemption trial.

        State on ``self`` is valid until the next call.
        """

    def refuse(self, pod: PodInfo) -> str:
        """PreFilter: return why the pod cannot be scheduled on any node for now, or ``""``."""
        return ""

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        """Filter: return the rejections, which may overlap. A node that is in none of them passes."""
        return ()

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """The Score extension point: return an array with an integer from 0 to 100 for every node slot.

        ``feasible`` is the mask of nodes that passed the filters; the scores of other nodes are ignored.
        """
        return np.zeros(columns.capacity)

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        """The queueing hint: whether ``change`` warrants retrying a pod that this plug-in rejected."""
        return True

    def reserve(self, pod: PodInfo, node: str) -> None:
        """Reserve: called when the pod is assumed on ``node``."""

    async def pre_bind(self, pod: PodInfo, node: str) -> None:
        """PreBind: runs concurrently with later cycles and delays the binding. An exception cancels the binding."""

    def unreserve(self, pod: PodInfo, node: str) -> None:
        """Unreserve: called in reverse order when the pod will not be bound, even if ``reserve`` did not run."""

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER

    def score_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER

    def passes(self, pod: PodInfo, columns: Columns, at: Slots) -> Mask:
        """Run the filter for only the node slots ``at``, and return the mask of those that pass."""
        passing = columns.live[at]
        for rejection in self.filter(pod, columns):
            passing = passing & ~rejection.nodes[at]
        return passing

    def score_at(self, pod: PodInfo, columns: Columns, at: Slots) -> Numbers:
        """Score only the nodes at the slot indexes ``at``.

        Called only if a node's score depends on nothing but that node and its pods (``Scope.LOCAL``).
        """
        return self.score(pod, columns, columns.live)[at]

    def passes_on(self, pod: PodInfo, columns: Columns, slot: int) -> bool:
        """Whether the node at the index ``slot`` passes this filter. For one node it is much faster than ``passes``."""
        return bool(self.passes(pod, columns, slice(slot, slot + 1))[0])

    def score_on(self, pod: PodInfo, columns: Columns, slot: int) -> float:
        """Return this plug-in's score for the single node at the index ``slot``."""
        return float(self.score_at(pod, columns, slice(slot, slot + 1))[0])
