"""The factory of ``file_log``."""

from collections.abc import Mapping

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, receiver
from sextant._systems.collector.receivers.file_log.config import FileLogConfig
from sextant._systems.collector.receivers.file_log.receiver import FileLog


def build(config: FileLogConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> FileLog:
    return FileLog(config, settings, next_)


FACTORY = receiver("file_log", FileLogConfig, build, {Signal.LOGS: Stability.BETA})
