"""NodeDeclaredFeatures: rejects nodes that do not declare the kubelet features that a pod needs."""

from collections.abc import Sequence

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.framework import Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


class NodeDeclaredFeatures(Plugin):
    name = "NodeDeclaredFeatures"
    events = frozenset({Event.NODE})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NODES if pod.features else Scope.NONE

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        if not pod.features:
            return ()
        lacking = columns.features.judge(pod.features, pod.features.issubset) == 0
        return (Rejection("node(s) didn't match Pod's required features", lacking, resolvable=False),)
