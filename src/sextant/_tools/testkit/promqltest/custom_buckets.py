"""Converts classic histogram series to native histograms with custom buckets."""

import math
from dataclasses import dataclass, field

from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, Histogram
from sextant._shared.promlib.model.labels import NAME, Labels, labels_of
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql.histograms.buckets import without_empty
from sextant._tools.testkit.promqltest.script import Series

_SUFFIXES = ("_bucket", "_count", "_sum")


@dataclass(slots=True)
class _Classic:
    buckets: dict[float, float] = field(default_factory=dict)
    count: float | None = None
    sum: float = 0.0

    def native(self) -> Histogram:
        buckets = sorted(self.buckets.items())
        count = self.count if self.count is not None else buckets[-1][1] if buckets else 0.0
        if not buckets or not math.isinf(buckets[-1][0]):
            buckets.append((math.inf, count))
        counts = [number for _, number in buckets]
        if sorted(counts) != counts or counts[-1] != count:
            raise ValueError(f"counts of a classic histogram do not grow to its count {count:g}: {counts}")
        alone = {index: number - (counts[index - 1] if index else 0.0) for index, number in enumerate(counts)}
        bounds = tuple(bound for bound, _ in buckets[:-1])
        return without_empty(Histogram(CUSTOM_BUCKETS, count, self.sum, positive=alone, custom_values=bounds))


def native_forms(series: list[Series], step: int) -> list[Sample]:
    """Convert the classic histograms among ``series`` to samples of native histograms with custom buckets.

    ``step`` is the time between the values of a series, which starts at time 0.

    Raises:
        ValueError: a histogram's counts are inconsistent.

    """
    found: dict[Labels, dict[int, _Classic]] = {}
    for timeseries in series:
        values = dict(timeseries.labels)
        name = values.get(NAME, "")
        suffix = next((suffix for suffix in _SUFFIXES if name.endswith(suffix)), None)
        bound = _bound(values.pop("le", ""))
        if suffix is None or (suffix == "_bucket" and bound is None):
            continue
        values[NAME] = name.removesuffix(suffix)
        by_time = found.setdefault(labels_of(values), {})
        for position, value in enumerate(timeseries.values):
            if isinstance(value.sample, float):
                _take(by_time.setdefault(position * step, _Classic()), suffix, bound, value.sample)
    return [
        Sample(labels, time, classic.native())
        for labels, by_time in found.items()
        for time, classic in sorted(by_time.items())
    ]


def _take(classic: _Classic, suffix: str, bound: float | None, value: float) -> None:
    if suffix == "_count":
        classic.count = value
    elif suffix == "_sum":
        classic.sum = value
    elif bound is not None:
        classic.buckets.setdefault(bound, value)


def _bound(text: str) -> float | None:
    try:
        value = float(text)
    except ValueError:
        return None
    return None if math.isnan(value) else value
