"""DynamicResources: keeps the nodes that reach a pod's allocated claims and have devices for its other claims.

As with volumes, the scheduler cache works out ``PodInfo.devices`` and holds the devices of an assumed pod
(``scheduler.devices``), and the dispatcher writes the claims before it binds (``live.claim_writer``).
"""

from collections.abc import Sequence

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.device_needs import PLUGIN_NAME
from sextant._systems.kubernetes.scheduler.framework import MAX_NODE_SCORE, Change, Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.plugins.node_resources_fit import shortage
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


class DynamicResources(Plugin):
    name = PLUGIN_NAME
    weight = 2
    events = frozenset({Event.NODE, Event.DEVICE, Event.POD_DELETED})

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER if pod.claims_devices else Scope.NONE

    score_scope = filter_scope

    def refuse(self, pod: PodInfo) -> str:
        return pod.devices.refusal if pod.devices else ""

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        if pod.devices is None:
            return ()
        refusals = (*pod.devices.rejections, *pod.devices.errors)
        rejections = [Rejection(reason, nodes, resolvable=False) for reason, nodes in refusals]
        for resource in pod.devices.extended_resources:
            advertised = columns.column(columns.allocatable, resource)
            is_short = columns.column(columns.requested, resource) + pod.requests[resource] > advertised
            rejections.append(Rejection(shortage(resource), is_short & (advertised > 0)))
        return rejections

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        """A pod that leaves helps only with extended resources. The release of its claims is an event of its own."""
        return change.event is not Event.POD_DELETED or any("/" in resource for resource in pod.requests)

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """Prefer the nodes that have the devices which come first in ``firstAvailable``."""
        if pod.devices is None or pod.devices.preferences is None:
            return np.zeros(columns.capacity)
        preferences = pod.devices.preferences * feasible
        scores: Numbers = np.floor(MAX_NODE_SCORE * preferences / max(preferences.max(), 1))
        return scores
