"""Arithmetic shared by the Score plug-ins.

``floor(a * 100 / b)`` in floating point equals Go's integer division for values below 2^43.
"""

import itertools
from collections.abc import Sequence

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Mask, Numbers
from sextant._systems.kubernetes.scheduler.config.arguments import ResourceWeight, ShapePoint
from sextant._systems.kubernetes.scheduler.framework import MAX_NODE_SCORE
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

DEFAULT_RESOURCES = (ResourceWeight("cpu"), ResourceWeight("memory"))
_ALWAYS_SCORED = frozenset({"cpu", "memory", "ephemeral-storage"})


def is_scored(resource: str, pod: PodInfo) -> bool:
    """Whether a resource counts in a pod's score. An extended resource counts only if the pod requests it."""
    return resource in _ALWAYS_SCORED or bool(pod.requests.get(resource))


def utilization(used: Numbers, capacity: Numbers) -> Numbers:
    """Return the utilization in whole percent, capped at 100; 0 if there is no capacity."""
    return np.floor(np.minimum(used, capacity) * 100.0 / np.maximum(capacity, 1.0))


def shape_table(shape: Sequence[ShapePoint]) -> Numbers:
    """Return a lookup table of the score (0 to 100) for each utilization from 0 to 100 percent.

    It interpolates linearly between the configured ``shape`` points, whose scores range from 0 to 10.
    """
    table = np.full(101, shape[0].score * 10.0)
    for left, right in itertools.pairwise(shape):
        run = right.utilization - left.utilization
        rise = np.trunc((right.score - left.score) * 10 * np.arange(run) / run)
        table[left.utilization : right.utilization] = left.score * 10 + rise
    table[shape[-1].utilization :] = shape[-1].score * 10
    return table


def normalized(raw: Numbers, feasible: Mask) -> Numbers:
    """Normalize raw scores so that the highest among the feasible nodes is 100."""
    highest: float = (raw * feasible).max()
    return np.floor(MAX_NODE_SCORE * raw / highest) if highest else np.zeros_like(raw)
