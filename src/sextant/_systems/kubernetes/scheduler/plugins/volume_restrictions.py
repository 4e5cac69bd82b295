"""VolumeRestrictions: allows one pod per ReadWriteOncePod claim, and one writer of an inline disk per node."""

from collections.abc import Sequence

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.framework import Change, Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

IN_USE = (
    "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
)


class VolumeRestrictions(Plugin):
    name = "VolumeRestrictions"
    events = frozenset({Event.NODE, Event.VOLUME, Event.POD_DELETED})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER if pod.disks or pod.volumes.exclusive else Scope.NONE

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        taken = np.zeros(columns.capacity, dtype=np.bool_)
        for disk in pod.disks:
            taken |= columns.held.per_node(disk._replace(read_only=False)) > 0
            if not disk.read_only:
                taken |= columns.held.per_node(disk._replace(read_only=True)) > 0
        rejections = [Rejection("node(s) had no available disk", taken)]
        if any(("claim", pod.namespace, name) in columns.held for name in pod.volumes.exclusive):
            rejections.append(Rejection(IN_USE, ~taken))
        return rejections

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        return change.pod is None or bool(change.pod.disks or set(change.pod.claims) & set(pod.claims))
