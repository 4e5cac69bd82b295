"""Configuration of the ``cumulative_to_delta`` processor."""

from typing import Final, Literal

import msgspec

from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.processors.matching import RegexpOptions, text_test

TYPES: Final = {"exponentialhistogram": "exponential_histogram", "histogram": "histogram", "sum": "sum"}


class MatchMetrics(Config, frozen=True):
    """An ``include`` or ``exclude`` filter that matches metrics by name and type."""

    match_type: Literal["", "strict", "regexp"] = ""
    regexp: RegexpOptions | None = None
    metrics: list[str] = msgspec.field(default_factory=list)
    metric_types: list[str] = msgspec.field(default_factory=list)


class CumulativeToDeltaConfig(Config, frozen=True):
    """Configuration of the ``cumulative_to_delta`` processor. With a ``max_staleness`` of 0, series never expire."""

    max_staleness: Duration = Duration(3600)
    initial_value: Literal["auto", "keep", "drop"] = "auto"
    include: MatchMetrics = MatchMetrics()
    exclude: MatchMetrics = MatchMetrics()

    def __post_init__(self) -> None:
        lists = (("exclude", self.exclude), ("include", self.include))
        if any(found.metrics and not found.match_type for _, found in lists):
            raise ValueError("match_type must be set if metrics are supplied")
        if any(found.match_type and not found.metrics for _, found in lists):
            raise ValueError("metrics must be supplied if match_type is set")
        for name, found in lists:
            for kind in found.metric_types:
                if kind.lower() not in TYPES:
                    raise ValueError(
                        f"found invalid metric type in {name}.metric_types: {kind}."
                        f" Valid values are [{' '.join(TYPES)}]"
                    )
            text_test(found.metrics, found.match_type or "strict")
