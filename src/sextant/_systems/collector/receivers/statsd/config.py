"""Configuration of the ``statsd`` receiver."""

from typing import Any, Literal

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Config, Duration

MAX_BUCKETS = 16384


class ExplicitBuckets(Config, frozen=True):
    """Explicit histogram bucket bounds for the metrics whose names match a pattern."""

    matcher_pattern: str = ""
    buckets: list[float] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.matcher_pattern:
            raise ValueError("matcher_pattern must not be empty")
        try:
            Regex(self.matcher_pattern)
        except PatternError as error:
            raise ValueError(f"matcher_pattern is not a valid regular expression: {error}") from error
        if not self.buckets:
            raise ValueError("buckets must not be empty")
        if self.buckets != sorted(self.buckets):
            raise ValueError(f"buckets are not unique or not ascendingly sorted {self.buckets}")


class HistogramSettings(Config, frozen=True):
    """Histogram settings.

    Metrics without explicit bounds get exponential histograms of at most ``max_size`` buckets.
    """

    max_size: int = 0
    explicit_buckets: list[ExplicitBuckets] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if self.max_size and not 2 <= self.max_size <= MAX_BUCKETS:
            raise ValueError(f"histogram max_size out of range: {self.max_size}")


class SummarySettings(Config, frozen=True):
    """Summary settings: the percentiles to report. A default set is used if none are given."""

    percentiles: list[float] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        for percentile in self.percentiles:
            if not 0 <= percentile <= 100:
                raise ValueError(f"summary percentiles out of [0, 100] range: {percentile}")


class Mapping(Config, frozen=True):
    """A ``timer_histogram_mapping`` entry: how timings, histograms or distributions are aggregated."""

    statsd_type: Literal["", "timing", "timer", "histogram", "distribution"] = ""
    observer_type: Literal["", "gauge", "summary", "histogram", "disabled"] = ""
    histogram: HistogramSettings = HistogramSettings()
    summary: SummarySettings = SummarySettings()

    def __post_init__(self) -> None:
        if not self.statsd_type or not self.observer_type:
            raise ValueError("must specify object id for all TimerHistogramMappings")
        if self.observer_type != "histogram" and (self.histogram.max_size or self.histogram.explicit_buckets):
            raise ValueError("histogram configuration requires observer_type: histogram")
        if self.observer_type != "summary" and self.summary.percentiles:
            raise ValueError("summary configuration requires observer_type: summary")


class StatsDConfig(Config, frozen=True):
    """Configuration of the ``statsd`` receiver: the endpoint, the transport and the aggregation interval."""

    endpoint: str = "localhost:8125"
    transport: Literal["udp", "udp4", "udp6", "tcp", "tcp4", "tcp6", "unixgram"] = "udp"
    dialer: dict[str, Any] = msgspec.field(default_factory=dict)
    aggregation_interval: Duration = Duration(60)
    enable_ip_only_aggregation: bool = False
    ignore_host: bool = False
    enable_metric_type: bool = False
    enable_simple_tags: bool = False
    is_monotonic_counter: bool = False
    counter_type: Literal["", "int", "float", "stochastic_int"] = "int"
    timer_histogram_mapping: list[Mapping] = msgspec.field(default_factory=list)
    socket_permissions: int = 0o622
    socket_buffer_size: int = 0

    @classmethod
    def prepared(cls, raw: dict[str, Any]) -> dict[str, Any]:
        """Default the endpoint to a socket path when the transport is ``unixgram``."""
        if raw.get("transport") == "unixgram" and not raw.get("endpoint"):
            return {**raw, "endpoint": "/var/run/statsd-receiver.sock"}
        return raw

    def __post_init__(self) -> None:
        if self.aggregation_interval <= 0:
            raise ValueError("aggregation_interval must be a positive duration")
