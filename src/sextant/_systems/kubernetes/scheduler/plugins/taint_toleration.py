"""TaintToleration: NoSchedule and NoExecute taints filter, PreferNoSchedule taints lower the score."""

from collections.abc import Sequence
from functools import partial

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.framework import MAX_NODE_SCORE, Change, Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.plugins.scoring import normalized
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.selectors import Taint, tolerates

HARD_EFFECTS = frozenset({"NoSchedule", "NoExecute"})
SOFT_EFFECTS = frozenset({"PreferNoSchedule"})


class TaintToleration(Plugin):
    name = "TaintToleration"
    weight = 3
    events = frozenset({Event.NODE})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return _scope(columns, HARD_EFFECTS)

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        return (Rejection("node(s) had untolerated taint(s)", ~tolerated(pod, columns), resolvable=False),)

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        slot = columns.slot_of.get(change.node)
        return slot is not None and not _count(pod, HARD_EFFECTS, columns.node(slot).taints)

    def score_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return _scope(columns, SOFT_EFFECTS)

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """Score nodes by untolerated PreferNoSchedule taints: 100 for none, 0 for the node with the most."""
        return MAX_NODE_SCORE - normalized(_untolerated(pod, columns, SOFT_EFFECTS), feasible)


def tolerated(pod: PodInfo, columns: Columns) -> Mask:
    """Return the mask of nodes that have no NoSchedule or NoExecute taint that the pod does not tolerate."""
    return _untolerated(pod, columns, HARD_EFFECTS) < 1


def _scope(columns: Columns, effects: frozenset[str]) -> Scope:
    occurs = any(effect in effects for taints in columns.taints.values for _, _, effect in taints)
    return Scope.NODES if occurs else Scope.NONE


def _untolerated(pod: PodInfo, columns: Columns, effects: frozenset[str]) -> Numbers:
    return columns.taints.judge((effects, repr(pod.tolerations)), partial(_count, pod, effects))


def _count(pod: PodInfo, effects: frozenset[str], taints: Sequence[Taint]) -> int:
    return sum(taint[2] in effects and not tolerates(pod.tolerations, taint) for taint in taints)
