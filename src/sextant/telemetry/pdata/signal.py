"""Signals (traces, metrics and logs), and the levels to which components decode payloads."""

from enum import IntEnum, StrEnum


class Signal(StrEnum):
    """A signal type. The values are the pipeline types of configuration files."""

    TRACES = "traces"
    METRICS = "metrics"
    LOGS = "logs"


class Level(IntEnum):
    """How deeply a component decodes payloads. Each level includes the previous ones."""

    RAW = 0
    """Nothing is decoded: the component handles only bytes."""
    COUNT = 1
    """Only the number of spans, data points or log records is read."""
    RESOURCE = 2
    """Resources and their attributes. Scopes and items stay encoded."""
    FULL = 3
    """The whole message is decoded."""
