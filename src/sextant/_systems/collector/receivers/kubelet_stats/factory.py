"""The factory of ``kubelet_stats``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.kubelet_stats.config import KubeletStatsConfig
from sextant._systems.collector.receivers.kubelet_stats.receiver import KubeletStats

FACTORY = receiver("kubelet_stats", KubeletStatsConfig, KubeletStats, {Signal.METRICS: Stability.BETA})
