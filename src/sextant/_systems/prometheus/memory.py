"""An in-memory sample storage, for tests and temporary data."""

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import NAME, Labels, Matcher, MatchOp, matches_all
from sextant._systems.prometheus.model.keyed import Appendable, AppendOutcome, KeyedSamples
from sextant._systems.prometheus.model.samples import ABSENT, SeriesGroup
from sextant._systems.prometheus.model.storage import Refusal, Sample
from sextant._systems.prometheus.tsdb.core.counter_resets import continues


@dataclass(slots=True)
class _Series:
    labels: Labels
    times: list[int] = field(default_factory=list)
    values: list[float | Histogram] = field(default_factory=list)
    start_times: list[int] = field(default_factory=list)

    def has_sample(self, start: int, end: int) -> bool:
        first = bisect_left(self.times, start)
        return first < len(self.times) and self.times[first] <= end


class MemoryStorage(Appendable):
    """In-memory storage that rejects out-of-order samples. Not thread-safe."""

    has_series_order = False
    """The order in which ``select`` returns series depends on the time range, so PromQL must not follow it."""

    def __init__(self) -> None:
        self._series: dict[Labels, _Series] = {}
        self._by_name: dict[str, list[_Series]] = {}
        self.metadata: dict[str, Metadata] = {}

    def append_batch(self, samples: KeyedSamples) -> AppendOutcome:
        """Append a batch through ``append``, since this storage keeps ``Sample`` objects anyway."""
        decoded = samples.decoded()
        refused = self.append(decoded)
        places = {id(sample): place for place, sample in enumerate(decoded)}
        # A subclass that rewrites samples returns other objects. Those are counted as the first samples of the batch.
        refusals = {places.get(id(sample), number): reason for number, (sample, reason) in enumerate(refused)}
        return AppendOutcome(refusals, samples.exemplars)

    def append(self, samples: Sequence[Sample]) -> list[tuple[Sample, Refusal]]:
        refused: list[tuple[Sample, Refusal]] = []
        for sample in samples:
            series = self._series.get(sample.labels)
            if series is None:
                series = self._series[sample.labels] = _Series(sample.labels)
                self._by_name.setdefault(dict(sample.labels).get(NAME, ""), []).append(series)
            refusal = _append(series, sample)
            if refusal is not None:
                refused.append((sample, refusal))
        return refused

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self.metadata[metric] = metadata

    def select(self, matchers: Sequence[Matcher], start: int, end: int) -> Iterable[SeriesGroup]:
        by_times: dict[tuple[int, ...], list[tuple[_Series, int]]] = {}
        for series in self._matching([matchers], start, end):
            first, last = bisect_left(series.times, start), bisect_right(series.times, end)
            by_times.setdefault(tuple(series.times[first:last]), []).append((series, first))
        return [_group(times, members) for times, members in by_times.items()]

    def series(self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0) -> list[Labels]:
        found = sorted(series.labels for series in self._matching(matcher_sets, start, end))
        return found[: limit or None]

    def label_names(self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0) -> list[str]:
        names = {name for series in self._matching(matcher_sets, start, end) for name, _ in series.labels}
        return sorted(names)[: limit or None]

    def label_values(
        self, name: str, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0
    ) -> list[str]:
        found = {dict(series.labels).get(name) for series in self._matching(matcher_sets, start, end)}
        return sorted(value for value in found if value is not None)[: limit or None]

    def _matching(self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int) -> list[_Series]:
        return [
            series
            for series in self._candidates(matcher_sets)
            if series.has_sample(start, end)
            and (not matcher_sets or any(matches_all(matchers, series.labels) for matchers in matcher_sets))
        ]

    def _candidates(self, matcher_sets: Sequence[Sequence[Matcher]]) -> Iterable[_Series]:
        """Return the series of one metric if the matchers select by name, otherwise all series."""
        if len(matcher_sets) == 1:
            for matcher in matcher_sets[0]:
                if matcher.name == NAME and matcher.op is MatchOp.EQUAL:
                    return self._by_name.get(matcher.value, ())
        return self._series.values()


def _append(series: _Series, sample: Sample) -> Refusal | None:
    value = sample.value
    if series.times and sample.time <= series.times[-1]:
        if sample.time < series.times[-1]:
            return Refusal.OUT_OF_ORDER
        return None if _is_same(series.values[-1], value) else Refusal.DUPLICATE
    if isinstance(value, Histogram) and value.reset_hint is not CounterResetHint.GAUGE:
        value = _with_hint(value, series.values[-1] if series.values else None)
    series.times.append(sample.time)
    series.values.append(value)
    series.start_times.append(sample.start_time)
    return None


def _is_same(old: float | Histogram, new: float | Histogram) -> bool:
    if isinstance(old, float) and isinstance(new, float):
        return struct.pack("d", old) == struct.pack("d", new)
    return old == new


def _with_hint(histogram: Histogram, before: float | Histogram | None) -> Histogram:
    """Set a counter histogram's reset hint by comparing it with ``before``, the previous sample of its series.

    The hint is "no reset" or "unknown"; actual resets are detected on read.
    """
    is_next = isinstance(before, Histogram) and continues(before, histogram)
    return replace(histogram, reset_hint=CounterResetHint.NO_RESET if is_next else CounterResetHint.UNKNOWN)


def _group(times: tuple[int, ...], members: list[tuple[_Series, int]]) -> SeriesGroup:
    values = np.full((len(members), len(times)), ABSENT)
    starts = np.zeros(values.shape, dtype=np.int64)
    histograms: dict[int, dict[int, Histogram]] = {}
    for row, (series, first) in enumerate(members):
        starts[row] = series.start_times[first : first + len(times)]
        for column, value in enumerate(series.values[first : first + len(times)]):
            if isinstance(value, Histogram):
                histograms.setdefault(row, {})[column] = value
            else:
                values[row, column] = value
    labels = [series.labels for series, _ in members]
    return SeriesGroup(labels, np.array(times, dtype=np.int64), values, histograms, starts if starts.any() else None)
