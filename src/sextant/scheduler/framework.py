"""Scheduler plug-ins."""

from sextant._systems.kubernetes.scheduler.framework import (
    ALL_SLOTS,
    KIND,
    MAX_NODE_SCORE,
    Change,
    Event,
    FilterPlugin,
    Plugin,
    Rejection,
    Scope,
    ScorePlugin,
    Slots,
)
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

__all__ = [
    "ALL_SLOTS",
    "KIND",
    "MAX_NODE_SCORE",
    "Change",
    "Event",
    "FilterPlugin",
    "Plugin",
    "PodInfo",
    "Rejection",
    "Scope",
    "ScorePlugin",
    "Slots",
]
