"""Earlier releases' ``rate`` and ``increase`` for native histogram series with a constant bucket layout."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np

from sextant.metrics.promql.values.frames import Bools, Floats, Ints
from sextant.metrics.promql.values.samples import MixedSeries
from sextant.prometheus.model.histogram import CounterResetHint, Histogram

_TOTALS: Final = 3
"""The number of matrix columns that are not regular buckets: the count, the sum and the zero bucket."""
_MOST_EMPTY: Final = 8
"""Maximum ratio of table cells to populated buckets."""


@dataclass(slots=True)
class Table:
    """A native histogram series as a matrix, with one row per sample."""

    model: Histogram
    times: Ints
    numbers: Floats
    positive: list[int]
    negative: list[int]
    resets: Ints
    """The cumulative number of counter resets at each sample."""

    @classmethod
    def of(cls, series: MixedSeries) -> "Table | None":
        """Convert a native histogram series to a matrix, or return None if its bucket layouts are not comparable."""
        histograms = [value for value in series.values if isinstance(value, Histogram)]
        if len(histograms) < 2 or len(histograms) < len(series.values) or series.start_times:
            return None
        model = histograms[0]
        if not all(_is_alike(model, histogram) for histogram in histograms):
            return None
        positive, negative = (
            sorted(set().union(*sides))
            for sides in (
                [histogram.positive for histogram in histograms],
                [histogram.negative for histogram in histograms],
            )
        )
        used = sum(_TOTALS + len(histogram.positive) + len(histogram.negative) for histogram in histograms)
        if len(histograms) * (_TOTALS + len(positive) + len(negative)) > _MOST_EMPTY * used:
            return None
        numbers = np.array(
            [
                (
                    histogram.count,
                    histogram.sum,
                    histogram.zero_count,
                    *(histogram.positive.get(index, 0.0) for index in positive),
                    *(histogram.negative.get(index, 0.0) for index in negative),
                )
                for histogram in histograms
            ]
        )
        resets = np.concatenate(([0], np.cumsum(_resets(histograms, numbers))))
        return cls(model, np.array(series.times), numbers, positive, negative, resets)

    def increases(self, moments: Ints, length: int, *, is_rate: bool) -> tuple[dict[int, Histogram], Bools]:
        """Compute ``increase``, or ``rate`` if ``is_rate``, for the windows of ``length`` that end at ``moments``.

        Return the results by window index, and a mask of the windows that were skipped because they contain a counter
        reset. Times are in milliseconds.
        """
        first = np.searchsorted(self.times, moments - length, side="right")
        last = np.searchsorted(self.times, moments, side="right") - 1
        is_long = last > first
        began_anew = is_long.copy()
        began_anew[is_long] = self.resets[last[is_long]] != self.resets[first[is_long]]
        chosen = np.flatnonzero(is_long & ~began_anew)
        first, last, moments = first[chosen], last[chosen], moments[chosen]
        change = self.numbers[last] - self.numbers[first]
        factor = self._factor(first, last, moments, length, change[:, 0])
        if is_rate:
            factor /= length / 1000
        return dict(zip(chosen.tolist(), self._histograms(change * factor[:, np.newaxis]), strict=True)), began_anew

    def _factor(self, first: Ints, last: Ints, moments: Ints, length: int, growth: Floats) -> Floats:
        """Return the factor by which ``rate`` extrapolates each window's change to the window boundaries.

        ``first`` and ``last`` are the indexes of each window's first and last sample, and ``growth`` is the increase of
        the count between them. A counter is not extrapolated below zero.
        """
        sampled = (self.times[last] - self.times[first]) / 1000
        average = sampled / (last - first)
        to_start = (self.times[first] - (moments - length)) / 1000
        to_end = (moments - self.times[last]) / 1000
        to_start = np.where(to_start >= average * 1.1, average / 2, to_start)
        to_end = np.where(to_end >= average * 1.1, average / 2, to_end)
        begin = self.numbers[first, 0]
        to_zero = sampled * (begin / growth)
        to_start = np.where((growth > 0) & (begin >= 0) & (to_zero < to_start), to_zero, to_start)
        factor: Floats = (sampled + to_start + to_end) / sampled
        return factor

    def _histograms(self, rows: Floats) -> Iterator[Histogram]:
        model, middle = self.model, _TOTALS + len(self.positive)
        for count, total, zero_count, *buckets in rows.tolist():
            sides = (
                zip(self.positive, buckets, strict=False),
                zip(self.negative, buckets[middle - _TOTALS :], strict=True),
            )
            positive, negative = ({index: number for index, number in side if number} for side in sides)
            yield Histogram(
                model.schema,
                count,
                total,
                model.zero_threshold,
                zero_count,
                positive,
                negative,
                model.custom_values,
                CounterResetHint.GAUGE,
            )


def _is_alike(model: Histogram, other: Histogram) -> bool:
    return (
        model.schema == other.schema
        and model.zero_threshold == other.zero_threshold
        and model.custom_values == other.custom_values
        and other.reset_hint is not CounterResetHint.GAUGE
    )


def _resets(histograms: list[Histogram], numbers: Floats) -> Bools:
    """Return, for each histogram after the first, whether a counter reset precedes it.

    ``numbers`` holds the same histograms as a matrix, with a row each.
    """
    falls = numbers[1:] < numbers[:-1]
    falls[:, 1] = False  # the sum may fall
    hints = np.fromiter((histogram.reset_hint for histogram in histograms[1:]), np.int64, len(histograms) - 1)
    result: Bools = (hints == CounterResetHint.RESET) | (falls.any(axis=1) & (hints != CounterResetHint.NO_RESET))
    return result
