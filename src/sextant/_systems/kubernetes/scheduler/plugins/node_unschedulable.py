"""NodeUnschedulable: rejects cordoned nodes, unless the pod tolerates the unschedulable taint."""

from collections.abc import Sequence

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.framework import Change, Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.selectors import tolerates

TAINT = ("node.kubernetes.io/unschedulable", "", "NoSchedule")


class NodeUnschedulable(Plugin):
    name = "NodeUnschedulable"
    events = frozenset({Event.NODE})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NODES if columns.cordoned.any() else Scope.NONE

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        if not columns.cordoned.any() or tolerates(pod.tolerations, TAINT):
            return ()
        return (Rejection("node(s) were unschedulable", columns.cordoned, resolvable=False),)

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        return change.node in columns.slot_of and not columns.cordoned[columns.slot_of[change.node]]
