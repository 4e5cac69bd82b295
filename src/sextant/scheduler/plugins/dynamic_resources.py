"""DynamicResources: keeps the nodes that reach a pod's allocated claims and have devices for its other claims.

As with volumes, the scheduler cache works out ``PodInfo.devices`` and holds the devices of an assumed pod
(``scheduler._devices``), and the dispatcher writes the claims before it binds (``live._claim_writer``).
"""

from collections.abc import Sequence

import numpy as np

from sextant.scheduler.columns import Columns, Mask, Numbers
from sextant.scheduler.framework import MAX_NODE_SCORE, Event, Plugin, Rejection, Scope
from sextant.scheduler.podinfo import PodInfo


class DynamicResources(Plugin):
    name = "DynamicResources"
    weight = 2
    events = frozenset({Event.NODE, Event.DEVICE})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER if pod.claims_devices else Scope.NONE

    score_scope = filter_scope

    def refuse(self, pod: PodInfo) -> str:
        return pod.devices.refusal if pod.devices else ""

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        if pod.devices is None:
            return ()
        refusals = (*pod.devices.rejections, *pod.devices.errors)
        return [Rejection(reason, nodes, resolvable=False) for reason, nodes in refusals]

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """Prefer the nodes that have the devices which come first in ``firstAvailable``."""
        if pod.devices is None or pod.devices.preferences is None:
            return np.zeros(columns.capacity)
        preferences = pod.devices.preferences * feasible
        scores: Numbers = np.floor(MAX_NODE_SCORE * preferences / max(preferences.max(), 1))
        return scores
