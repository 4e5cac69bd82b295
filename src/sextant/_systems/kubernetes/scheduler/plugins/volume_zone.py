"""VolumeZone: rejects nodes outside the zones and regions in the labels of the pod's PersistentVolumes."""

from collections.abc import Sequence

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.framework import Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


class VolumeZone(Plugin):
    name = "VolumeZone"
    events = frozenset({Event.NODE, Event.VOLUME})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NODES if pod.volumes.zones else Scope.NONE

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        inside = columns.live
        for terms in pod.volumes.zones:
            inside = inside & columns.matching(terms)
        return (Rejection("node(s) had no available volume zone", ~inside, resolvable=False),)
