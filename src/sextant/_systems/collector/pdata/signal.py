"""Signals (traces, metrics, logs and profiles), and the levels to which components decode payloads."""

from collections.abc import Iterator, Mapping
from enum import EnumType, IntEnum, StrEnum
from typing import Any


class _StableSignals(EnumType):
    def __iter__(cls) -> Iterator[Any]:
        members: Mapping[str, Any] = cls.__members__
        return (member for member in members.values() if member != "profiles")

    def __len__(cls) -> int:
        return len(cls.__members__) - 1


class Signal(StrEnum, metaclass=_StableSignals):
    """A signal type. The values are the pipeline types of configuration files.

    Iteration yields the three stable signals, so that ``dict.fromkeys(Signal, ...)`` never declares support for
    profiles by accident: their requests share a dictionary, and cannot be merged or split like the others.
    """

    TRACES = "traces"
    METRICS = "metrics"
    LOGS = "logs"
    PROFILES = "profiles"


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
