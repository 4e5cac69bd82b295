"""Query annotations: warnings and infos, with Prometheus' texts."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.syntax.errors import place

_MONOTONICITY: Final = (
    "input to histogram_quantile needed to be fixed for monotonicity "
    "(see https://prometheus.io/docs/prometheus/latest/querying/functions/#histogram_quantile)"
)


@dataclass(slots=True)
class Monotonicity:
    """The details of the annotation that classic histogram bucket counts had to be forced to be monotonic."""

    first_time: int
    last_time: int
    lowest_bucket: float
    highest_bucket: float
    largest_difference: float
    samples: int

    def include(self, other: Monotonicity) -> None:
        self.first_time = min(self.first_time, other.first_time)
        self.last_time = max(self.last_time, other.last_time)
        self.lowest_bucket = min(self.lowest_bucket, other.lowest_bucket)
        self.highest_bucket = max(self.highest_bucket, other.highest_bucket)
        self.largest_difference = max(self.largest_difference, other.largest_difference)
        self.samples += other.samples

    def __str__(self) -> str:
        buckets = f"from buckets {format_general(self.lowest_bucket)} to {format_general(self.highest_bucket)}"
        difference = f"with a max diff of {self.largest_difference:.2g}"
        times = f"from {_time_text(self.first_time)} to {_time_text(self.last_time)}"
        return f", {buckets}, {difference}, over {self.samples} samples {times}"


class Annotations:
    """The warnings and infos of a query, deduplicated by text, each with its latest position."""

    def __init__(self) -> None:
        self._warnings: dict[str, Span | None] = {}
        self._infos: dict[str, Span | None] = {}
        self._overlaps: dict[str, int] = {}
        self._monotonicity: dict[str, Monotonicity] = {}

    def __bool__(self) -> bool:
        return bool(self._warnings or self._infos)

    def warn(self, text: str, span: Span) -> None:
        self._warnings[f"PromQL warning: {text}"] = span

    def info(self, text: str, span: Span) -> None:
        self._infos[f"PromQL info: {text}"] = span

    def overlap(self, metric: str, span: Span) -> None:
        """Warn that the start timestamp of a sample of ``metric`` overlaps the previous sample.

        ``span`` is the position in the query that the warning refers to.
        """
        text = f"sample has start time that overlaps with previous sample timestamp for metric {quote(metric)}"
        self.warn(text, span)
        key = f"PromQL warning: {text}"
        self._overlaps[key] = self._overlaps.get(key, 0) + 1

    def monotonicity(self, metric: str, found: Monotonicity, span: Span) -> None:
        text = with_metric(_MONOTONICITY, metric)
        self.info(text, span)
        key = f"PromQL info: {text}"
        if known := self._monotonicity.get(key):
            known.include(found)
        else:
            self._monotonicity[key] = found

    def warnings(self, query: str) -> tuple[str, ...]:
        return tuple(
            f"{text}{f' ({count} occurrences)' if (count := self._overlaps.get(text, 0)) > 1 else ''}{_at(query, span)}"
            for text, span in self._warnings.items()
        )

    def infos(self, query: str) -> tuple[str, ...]:
        return tuple(
            f"{text}{self._monotonicity.get(text, '')}{_at(query, span)}" for text, span in self._infos.items()
        )


def _at(query: str, span: Span | None) -> str:
    return "" if span is None else f" ({place(query, span[0])})"


def with_metric(text: str, metric: str) -> str:
    return f"{text} for metric name {quote(metric)}" if metric else text


def _time_text(milliseconds: int) -> str:
    return datetime.fromtimestamp(milliseconds // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


MIXED_KINDS: Final = "encountered a mix of histograms and floats for"
MIXED_BUCKETS: Final = "vector contains a mix of histograms with exponential and custom buckets schemas for metric name"


def mixed_samples(metric: str) -> str:
    return f"{MIXED_KINDS} metric name {quote(metric)}"


def mixed_schemas(metric: str) -> str:
    return f"{MIXED_BUCKETS} {quote(metric)}"


def not_a_counter(metric: str) -> str:
    return f"this native histogram metric is not a counter: {quote(metric)}"


def not_a_gauge(metric: str) -> str:
    return f"this native histogram metric is not a gauge: {quote(metric)}"


def ignored_in_range(metric: str) -> str:
    return f"ignored histograms in a range containing both floats and histograms for metric name {quote(metric)}"


def ignored_in_aggregation(operator: str) -> str:
    return f"ignored histogram in {operator} aggregation"


def reset_conflict(operation: str) -> str:
    return f"conflicting counter resets during histogram {operation}"


def reconciled_bounds(operation: str) -> str:
    return f"mismatched custom buckets were reconciled during {operation}"


def invalid_quantile(q: float) -> str:
    return f"quantile value should be between 0 and 1, got {format_general(q)}"
