"""NodeResourcesBalancedAllocation: prefers nodes whose resource utilization the pod makes more balanced."""

from collections.abc import Sequence

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.config.arguments import BalancedAllocationArgs
from sextant._systems.kubernetes.scheduler.framework import ALL_SLOTS, MAX_NODE_SCORE, Plugin, Scope, Slots
from sextant._systems.kubernetes.scheduler.plugins.scoring import is_scored
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

RESOURCES = ("cpu", "memory")
HALF = MAX_NODE_SCORE // 2


class BalancedAllocation(Plugin):
    name = "NodeResourcesBalancedAllocation"

    def __init__(self, args: BalancedAllocationArgs | None = None) -> None:
        self._resources = tuple(resource.name for resource in (args or BalancedAllocationArgs()).resources) or RESOURCES

    def score_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.LOCAL if any(map(pod.requests.get, self._resources)) else Scope.NONE

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """Score nodes by how the pod changes their resource balance: 75 for no change, more for an improvement.

        A best-effort pod scores 0 on every node.
        """
        if self.score_scope(pod, columns) is Scope.NONE:
            return np.zeros(columns.capacity)
        return self.score_at(pod, columns, ALL_SLOTS)

    def score_at(self, pod: PodInfo, columns: Columns, at: Slots) -> Numbers:
        offered, before, after = [], [], []
        for resource in self._resources:
            if is_scored(resource, pod):
                allocatable = columns.column(columns.allocatable, resource)[at]
                used, divisor = columns.column(columns.requested, resource)[at], np.maximum(allocatable, 1.0)
                offered.append(allocatable > 0)
                before.append(np.minimum(used, allocatable) / divisor)
                after.append(np.minimum(used + pod.requests.get(resource, 0), allocatable) / divisor)
        return HALF + np.floor((HALF + _evenness(after, offered) - _evenness(before, offered)) * 0.5)

    def score_on(self, pod: PodInfo, columns: Columns, slot: int) -> float:
        if self._resources != RESOURCES:
            return super().score_on(pod, columns, slot)
        before = after = 0.0
        for resource in RESOURCES:
            allocatable = columns.column(columns.allocatable, resource).item(slot)
            if not allocatable:
                return HALF + HALF // 2
            used = columns.column(columns.requested, resource).item(slot)
            before = abs(before - min(used / allocatable, 1.0))
            after = abs(after - min((used + pod.requests.get(resource, 0)) / allocatable, 1.0))
        return HALF + (HALF + int((1.0 - after / 2) * MAX_NODE_SCORE) - int((1.0 - before / 2) * MAX_NODE_SCORE)) // 2


def _evenness(fractions: Sequence[Numbers], offered: Sequence[Mask]) -> Numbers:
    """Return each node's balance score: 100 minus the standard deviation of its resource utilizations in percent.

    Both arguments have one per-node array for each resource: ``fractions`` the utilization, and ``offered`` whether the
    node has the resource. Resources that a node lacks are left out.
    """
    if len(fractions) == 2:
        deviation = abs(fractions[0] - fractions[1]) * 0.5 * (offered[0] & offered[1])
    else:
        rows, counted = np.array(fractions), np.array(offered)
        count = np.maximum(counted.sum(axis=0), 1)
        of_many = np.sqrt(((rows - rows.sum(axis=0) / count) ** 2 * counted).sum(axis=0) / count)
        # upstream's formula for two rounds differently
        of_two = (rows.max(axis=0) - np.where(counted, rows, 1.0).min(axis=0)) * 0.5
        deviation = np.where(count == 2, of_two, of_many)
    return np.floor((1.0 - deviation) * MAX_NODE_SCORE)
