"""NodeName: if a pod sets ``spec.nodeName``, rejects all other nodes."""

from collections.abc import Sequence

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.framework import Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


class NodeName(Plugin):
    name = "NodeName"
    events = frozenset({Event.NODE})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NODES if pod.node_name else Scope.NONE

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        if not pod.node_name:
            return ()
        others = ~columns.where([columns.slot_of[pod.node_name]] if pod.node_name in columns.slot_of else [])
        return (Rejection("node(s) didn't match the requested node name", others, resolvable=False),)
