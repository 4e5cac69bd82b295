"""NodeVolumeLimits: rejects nodes where the pod would exceed a CSI driver's volume limit in the CSINode."""

from collections.abc import Iterable, Sequence
from functools import partial

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.framework import Change, Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

ABSENT = -1


class NodeVolumeLimits(Plugin):
    name = "NodeVolumeLimits"
    events = frozenset({Event.NODE, Event.VOLUME, Event.POD_DELETED})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.LOCAL if pod.volumes.attached else Scope.NONE

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        rejections = []
        full = np.zeros(columns.capacity, dtype=np.bool_)
        for driver in {volume.driver for volume in pod.volumes.attached}:
            limit = columns.volume_limits.judge(driver, partial(_limit, driver))
            if driver in pod.volumes.required_drivers:
                rejections.append(Rejection(f"{driver} CSI driver is not installed on the node", limit == ABSENT))
            new = sum(columns.held.per_node(volume) == 0 for volume in pod.volumes.attached if volume.driver == driver)
            full |= (limit != ABSENT) & (new > 0) & (columns.held.per_node(("driver", driver)) + new > limit)
        return (*rejections, Rejection("node(s) exceed max volume count", full))

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        return change.pod is None or bool(change.pod.claims)


def _limit(driver: str, limits: Iterable[tuple[str, float]]) -> float:
    return dict(limits).get(driver, ABSENT)
