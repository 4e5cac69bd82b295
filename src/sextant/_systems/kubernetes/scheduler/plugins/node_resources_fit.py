"""NodeResourcesFit: rejects nodes with insufficient resources, and scores by utilization with the pod added."""

from collections.abc import Sequence

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import PODS, Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.config.arguments import NodeResourcesFitArgs
from sextant._systems.kubernetes.scheduler.framework import ALL_SLOTS, Change, Event, Plugin, Rejection, Scope, Slots
from sextant._systems.kubernetes.scheduler.plugins.scoring import DEFAULT_RESOURCES, is_scored, shape_table, utilization
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

SCORED = ("cpu", "memory")
"""The resources for which scoring substitutes a default when a request is unset (upstream's non-zero requests)."""


class NodeResourcesFit(Plugin):
    name = "NodeResourcesFit"
    events = frozenset({Event.NODE, Event.POD_DELETED, Event.DEVICE})

    def __init__(self, args: NodeResourcesFitArgs | None = None) -> None:
        self._args = args or NodeResourcesFitArgs()
        strategy = self._args.scoring_strategy
        self._packs = strategy.type == "MostAllocated"
        self._weights = {
            resource.name: float(resource.weight or 1) for resource in strategy.resources or DEFAULT_RESOURCES
        }
        is_shaped = strategy.type == "RequestedToCapacityRatio"
        self._shape = shape_table(strategy.requested_to_capacity_ratio.shape) if is_shaped else None

    def needs(self, pod: PodInfo) -> dict[str, int]:
        """Return the resources that must be free on a node for the pod to fit."""
        needs = {PODS: 1} | {name: value for name, value in pod.requests.items() if value and not self._ignores(name)}
        if pod.devices:
            return {name: value for name, value in needs.items() if name not in pod.devices.extended_resources}
        return needs

    def _ignores(self, resource: str) -> bool:
        group, is_extended, _ = resource.partition("/")
        return bool(is_extended) and (
            resource in self._args.ignored_resources or group in self._args.ignored_resource_groups
        )

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.LOCAL

    score_scope = filter_scope

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        rejections = []
        for resource, needed in self.needs(pod).items():
            allocatable = columns.column(columns.allocatable, resource)
            short = (columns.column(columns.requested, resource) + needed > allocatable) & columns.live
            if resource != PODS and (too_small := short & (allocatable < needed)).any():
                rejections.append(Rejection(shortage(resource), too_small, resolvable=False))
                short &= ~too_small
            rejections.append(Rejection(shortage(resource), short))
        return rejections

    def passes(self, pod: PodInfo, columns: Columns, at: Slots) -> Mask:
        passing = columns.live[at]
        for resource, needed in self.needs(pod).items():
            used = columns.column(columns.requested, resource)[at] + needed
            passing = passing & (used <= columns.column(columns.allocatable, resource)[at])
        return passing

    def passes_on(self, pod: PodInfo, columns: Columns, slot: int) -> bool:
        return all(
            columns.column(columns.requested, resource).item(slot) + needed
            <= columns.column(columns.allocatable, resource).item(slot)
            for resource, needed in self.needs(pod).items()
        )

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        """Retry only if the pod now fits the changed node, or might after preemption."""
        if change.event is Event.DEVICE:  # a new DeviceClass may provide an extended resource
            return any("/" in resource for resource in pod.requests)
        slot = columns.slot_of.get(change.node)
        if slot is None:
            return False
        may_preempt = columns.lowest_priority[slot] < pod.priority
        return all(
            needed + (0 if may_preempt else columns.column(columns.requested, resource)[slot])
            <= columns.column(columns.allocatable, resource)[slot]
            for resource, needed in self.needs(pod).items()
        )

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        return self.score_at(pod, columns, ALL_SLOTS)

    def score_at(self, pod: PodInfo, columns: Columns, at: Slots) -> Numbers:
        """Score nodes by the weighted mean of their per-resource scores, skipping resources that a node lacks."""
        total = weights = columns.live[at] * 0.0
        for resource, weight in self._weights.items():
            if is_scored(resource, pod):
                table = columns.nonzero if resource in SCORED else columns.requested
                used = columns.column(table, resource)[at] + pod.nonzero.get(resource, 0)
                scores, counted = self._of_resource(used, columns.column(columns.allocatable, resource)[at])
                total, weights = total + weight * scores, weights + weight * counted
        mean: Numbers = total / np.maximum(weights, 1.0)
        return np.floor(mean if self._shape is None else mean + 0.5)

    def score_on(self, pod: PodInfo, columns: Columns, slot: int) -> float:
        if self._shape is not None:
            return super().score_on(pod, columns, slot)
        total = weights = 0.0
        for resource, weight in self._weights.items():
            if is_scored(resource, pod) and (allocatable := columns.column(columns.allocatable, resource).item(slot)):
                table = columns.nonzero if resource in SCORED else columns.requested
                used = min(columns.column(table, resource).item(slot) + pod.nonzero.get(resource, 0), allocatable)
                total += weight * int((used if self._packs else allocatable - used) * 100.0 / allocatable)
                weights += weight
        return total // (weights or 1.0)

    def _of_resource(self, used: Numbers, allocatable: Numbers) -> tuple[Numbers, Mask]:
        """Return one resource's scores, and the mask of nodes where they count towards the mean."""
        if self._shape is not None:
            scores = self._shape[utilization(used, allocatable).astype(np.intp)] * (allocatable > 0)
            return scores, scores > 0
        return utilization(used if self._packs else np.maximum(allocatable - used, 0.0), allocatable), allocatable > 0


def shortage(resource: str) -> str:
    return "Too many pods" if resource == PODS else f"Insufficient {resource}"
