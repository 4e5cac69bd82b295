"""Builds OTLP data points from scraped samples.

Only the callers of earlier releases use this module.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import DataPointFlags

from sextant._shared.promlib.model.batch import Batch, Exemplar
from sextant._shared.promlib.model.histogram import Histogram
from tests.support.oracles.scraped_layout import Group

_NO_VALUE: Final = DataPointFlags.DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK
_MILLISECOND: Final = 1_000_000
_IDS: Final = {"trace_id": 16, "span_id": 8}
MAX_BUCKETS: Final = 100_000
"""Maximum number of buckets in an exponential histogram, including empty ones in between."""
MOST_BUCKETS: Final = MAX_BUCKETS


@dataclass(frozen=True, slots=True)
class Scrape:
    """The sample values of one scrape as a flat list. Stale series come after the scraped ones."""

    batch: Batch
    values: list[float]
    count: int
    """The number of scraped series."""

    def time(self, place: int) -> int:
        return self.batch.times.get(place, self.batch.time) * _MILLISECOND

    def start(self, group: Group) -> int:
        """Return a data point's start time, or 0 if it is unknown."""
        if group.created >= 0 and not math.isnan(self.values[group.created]):
            return int(self.values[group.created] * 1000) * _MILLISECOND
        starts = self.batch.start_times
        return max((starts.get(place, 0) for place in group.places), default=0) * _MILLISECOND if starts else 0

    def is_stale(self, place: int) -> bool:
        return place >= self.count


Writer = Callable[[Any, Group, Scrape], None]


def add_number(points: Any, group: Group, scrape: Scrape) -> None:
    """Append a number data point to ``points``, unless ``group``, the point's scraped series, has no value."""
    if group.value < 0:
        return
    point = _added(points, group, scrape, group.value)
    if not scrape.is_stale(group.value):
        point.as_double = scrape.values[group.value]


def add_counted(points: Any, group: Group, scrape: Scrape) -> None:
    """Append a number data point for the scraped series ``group`` to ``points``, with its start time if known."""
    add_number(points, group, scrape)
    start = scrape.start(group)
    if group.value >= 0 and start:
        points[-1].start_time_unix_nano = start


def add_summary(points: Any, group: Group, scrape: Scrape) -> None:
    """Append a summary data point, unless its ``_count`` series is missing."""
    if group.count < 0:
        return
    point = _added(points, group, scrape, group.count)
    point.start_time_unix_nano = scrape.start(group)
    is_stale = scrape.is_stale(group.count)
    if not is_stale:
        point.count = int(scrape.values[group.count])
        if group.total >= 0:
            point.sum = scrape.values[group.total]
    for quantile, place in sorted(group.parts):
        point.quantile_values.add(quantile=quantile, value=0 if is_stale else scrape.values[place])


def add_histogram(points: Any, group: Group, scrape: Scrape) -> None:
    """Append an explicit-bucket histogram data point, unless its counts are invalid."""
    if group.value >= 0:
        _add_custom(points, group, scrape)
        return
    if group.count < 0:
        return
    is_stale = scrape.is_stale(group.count)
    buckets = sorted((bound, place) for bound, place in group.parts if bound != math.inf)
    totals = [scrape.values[place] for _, place in buckets] + [scrape.values[group.count]]
    counts = [total - before for before, total in zip([0.0, *totals], totals, strict=False)]
    if not is_stale and not all(count >= 0 and math.isfinite(count) for count in counts):
        return
    point = _added(points, group, scrape, group.count)
    point.start_time_unix_nano = scrape.start(group)
    point.explicit_bounds.extend(bound for bound, _ in buckets)
    point.bucket_counts.extend(0 if is_stale else int(count) for count in counts)
    if not is_stale:
        point.count = int(totals[-1])
        if group.total >= 0:
            point.sum = scrape.values[group.total]


def _add_custom(points: Any, group: Group, scrape: Scrape) -> None:
    """Append a native histogram with custom buckets as an explicit-bucket data point."""
    histogram = scrape.batch.histograms.get(group.value, Histogram())
    point = _added(points, group, scrape, group.value)
    if scrape.is_stale(group.value):
        return
    point.start_time_unix_nano = scrape.start(group)
    point.count, point.sum = int(histogram.count), histogram.sum
    point.explicit_bounds.extend(histogram.custom_values)
    buckets = range(len(histogram.custom_values) + 1)
    point.bucket_counts.extend(int(histogram.positive.get(index, 0)) for index in buckets)


def add_exponential(points: Any, group: Group, scrape: Scrape) -> None:
    """Append a native histogram as an exponential histogram data point.

    Prometheus' bucket i + 1 is OpenTelemetry's i.
    """
    if group.value < 0:
        return
    histogram = scrape.batch.histograms.get(group.value, Histogram())
    sides = (histogram.positive, histogram.negative)
    if any(side and max(side) - min(side) >= MAX_BUCKETS for side in sides):
        return
    point = _added(points, group, scrape, group.value)
    if scrape.is_stale(group.value):
        return
    point.start_time_unix_nano = scrape.start(group)
    point.scale, point.count, point.sum = histogram.schema, int(histogram.count), histogram.sum
    point.zero_count, point.zero_threshold = int(histogram.zero_count), histogram.zero_threshold
    for target, side in zip((point.positive, point.negative), sides, strict=True):
        if side:
            first = min(side)
            target.offset = first - 1
            target.bucket_counts.extend(int(side.get(index, 0)) for index in range(first, max(side) + 1))


def _added(points: Any, group: Group, scrape: Scrape, place: int) -> Any:
    point = points.add(attributes=group.attributes, time_unix_nano=scrape.time(place))
    if scrape.is_stale(place):
        point.flags = _NO_VALUE
    elif scrape.batch.exemplars:
        for one in group.places:
            _add_exemplars(point, scrape.batch.exemplars.get(one, ()))
    return point


def _add_exemplars(point: Any, exemplars: Iterable[Exemplar]) -> None:
    if "exemplars" not in point.DESCRIPTOR.fields_by_name:
        return
    for exemplar in exemplars:
        target = point.exemplars.add(as_double=exemplar.value, time_unix_nano=exemplar.time * _MILLISECOND)
        for name, value in exemplar.labels:
            data = _id(name.lower(), value)
            if data:
                setattr(target, name.lower(), data)
            elif value:
                target.filtered_attributes.add(key=name).value.string_value = value


def _id(name: str, value: str) -> bytes:
    """Decode the trace or span ID in an exemplar label. Return b"" if the label is not a valid ID."""
    if len(value) != 2 * _IDS.get(name, 0):
        return b""
    try:
        data = bytes.fromhex(value)
    except ValueError:
        return b""
    return data if any(data) and len(data) == _IDS[name] else b""
