"""Configuration of the ``span_metrics`` connector."""

from typing import Final, Literal

import msgspec

from sextant._systems.collector.component import Config, Duration, Section
from sextant._systems.collector.connectors.span_metrics.dimensions import Dimension, check

_MILLISECONDS: Final = (2, 4, 6, 8, 10, 50, 100, 200, 400, 800, 1000, 1400, 2000, 5000, 10_000, 15_000)
DELTA: Final = "AGGREGATION_TEMPORALITY_DELTA"
_MAX_BUCKETS: Final = 160


class Exponential(Config, frozen=True):
    """Exponential histogram settings: the maximum number of buckets."""

    max_size: int = 0


class Explicit(Config, frozen=True):
    """Explicit histogram settings: the upper bounds of the buckets."""

    buckets: list[Duration] | None = None


class HistogramConfig(Config, frozen=True):
    """Configuration of the span duration histogram."""

    disable: bool = False
    unit: Literal["ms", "s"] = "ms"
    exponential: Section[Exponential] = None
    explicit: Section[Explicit] = None
    dimensions: list[Dimension] = msgspec.field(default_factory=list)
    self_time: bool = False

    @property
    def nanoseconds(self) -> int:
        """The histogram's unit, in nanoseconds."""
        return 1_000_000 if self.unit == "ms" else 1_000_000_000

    @property
    def bounds(self) -> list[float] | None:
        """The buckets' upper bounds in the configured ``unit``; None for an exponential histogram."""
        if self.exponential is not None:
            return None
        if self.explicit is not None and self.explicit.buckets is not None:
            return [bucket * 1e9 / self.nanoseconds for bucket in self.explicit.buckets]
        return [bound * 1e6 / self.nanoseconds for bound in _MILLISECONDS]

    @property
    def most(self) -> int:
        return (self.exponential.max_size if self.exponential is not None else 0) or _MAX_BUCKETS


class Exemplars(Config, frozen=True):
    """Whether to attach spans to data points as exemplars."""

    enabled: bool = False
    max_per_data_point: int = 5


class Events(Config, frozen=True):
    """Whether span events are counted too."""

    enabled: bool = False
    dimensions: list[Dimension] = msgspec.field(default_factory=list)


class SpanMetricsConfig(Config, frozen=True):
    """Configuration of the ``span_metrics`` connector.

    Calls are counted by service name, span name, span kind and status, and by the configured dimensions.
    """

    dimensions: list[Dimension] = msgspec.field(default_factory=list)
    calls_dimensions: list[Dimension] = msgspec.field(default_factory=list)
    exclude_dimensions: list[str] = msgspec.field(default_factory=list)
    dimensions_cache_size: int = 0
    resource_metrics_cache_size: int = 1000
    resource_metrics_key_attributes: list[str] = msgspec.field(default_factory=list)
    aggregation_temporality: str = "AGGREGATION_TEMPORALITY_CUMULATIVE"
    histogram: HistogramConfig = HistogramConfig()
    metrics_flush_interval: Duration = Duration(60)
    metrics_expiration: Duration = Duration(0)
    series_expiration: Duration = Duration(0)
    metric_timestamp_cache_size: int | None = None
    namespace: str = "traces.span.metrics"
    exemplars: Exemplars = Exemplars()
    events: Events = Events()
    include_instrumentation_scope: list[str] = msgspec.field(default_factory=list)
    aggregation_cardinality_limit: int = 0
    add_resource_attributes: bool = False
    enable_metrics_sampling_method: bool = False

    @property
    def is_delta(self) -> bool:
        return self.aggregation_temporality == DELTA

    @property
    def timestamps(self) -> int:
        """The size of the cache of last timestamps, which keeps successive delta points contiguous."""
        if self.metric_timestamp_cache_size is not None:
            return self.metric_timestamp_cache_size
        return max(1000, self.resource_metrics_cache_size * 10)

    def __post_init__(self) -> None:
        lists = {
            "dimensions": self.dimensions,
            "calls dimensions": self.calls_dimensions,
            "histogram dimensions": self.histogram.dimensions,
            "event dimensions": self.events.dimensions if self.events.enabled else [],
        }
        for name, dimensions in lists.items():
            try:
                check(dimensions)
            except ValueError as error:
                raise ValueError(f"failed validating {name}: {error}") from error
        if self.events.enabled and not self.events.dimensions:
            raise ValueError("failed validating event dimensions: no dimensions configured for events")
        if self.histogram.explicit is not None and self.histogram.exponential is not None:
            raise ValueError("use either `explicit` or `exponential` buckets histogram")
        for name in ("metrics_flush_interval", "metrics_expiration", "series_expiration"):
            if getattr(self, name) < 0:
                raise ValueError(f"invalid {name}: {getattr(self, name):g}s, the duration should be positive")
        if self.is_delta and self.timestamps <= 0:
            raise ValueError(
                f"invalid delta timestamp cache size: {self.timestamps}, the maximum number of the items in the cache"
                " should be positive"
            )
        if self.resource_metrics_cache_size <= 0:
            raise ValueError("resource_metrics_cache_size must be positive")
        if self.aggregation_cardinality_limit < 0:
            raise ValueError(
                f"invalid aggregation_cardinality_limit: {self.aggregation_cardinality_limit},"
                " the limit should be positive"
            )
        if self.exemplars.enabled and self.exemplars.max_per_data_point < 0:
            raise ValueError(
                f"invalid max_per_data_point: {self.exemplars.max_per_data_point}, the value should be positive"
            )
