"""The factory of ``pod_logs``."""

from collections.abc import Mapping

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, receiver
from sextant._systems.collector.receivers.pod_logs.config import PodLogsConfig
from sextant._systems.collector.receivers.pod_logs.receiver import PodLogs


def build(config: PodLogsConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> PodLogs:
    return PodLogs(config, settings, next_)


FACTORY = receiver("pod_logs", PodLogsConfig, build, {Signal.LOGS: Stability.BETA})
