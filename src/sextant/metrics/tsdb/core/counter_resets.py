"""Counter reset hints of stored native histograms."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from itertools import pairwise

from sextant.metrics.tsdb.core.shapes import Refs
from sextant.prometheus.model.histogram import CounterResetHint, Histogram


def continues(before: Histogram, after: Histogram) -> bool:
    """Whether two consecutive histograms have the same bucket layout and no counter reset between them."""
    if _layout(before) != _layout(after) or after.reset_hint is CounterResetHint.RESET:
        return False
    return after.reset_hint is CounterResetHint.GAUGE or not (
        after.count < before.count
        or after.zero_count < before.zero_count
        or any(after.positive.get(bucket, 0) < value for bucket, value in before.positive.items())
        or any(after.negative.get(bucket, 0) < value for bucket, value in before.negative.items())
    )


def rechecked(histograms: Mapping[int, Histogram]) -> dict[int, Histogram]:
    """Clear the "no reset" hints of a series' histograms that do not hold for their current predecessors.

    A hint refers to the histogram written before, which changes after an out-of-order sample, a deletion or a merge.
    """
    checked = dict(sorted(histograms.items()))
    for (_, before), (time_index, after) in pairwise(list(checked.items())):
        if after.reset_hint is CounterResetHint.NO_RESET and not continues(before, after):
            checked[time_index] = replace(after, reset_hint=CounterResetHint.UNKNOWN)
    return checked


def _layout(histogram: Histogram) -> tuple[object, ...]:
    is_gauge = histogram.reset_hint is CounterResetHint.GAUGE
    return histogram.schema, histogram.zero_threshold, histogram.custom_values, is_gauge


class LastHistograms:
    """The latest histogram of each series, used to set the counter reset hint of the next one."""

    def __init__(self) -> None:
        self._last: dict[int, Histogram] = {}

    def is_last(self, ref: int, histogram: Histogram) -> bool:
        """Whether a histogram equals the latest of its series, ignoring the reset hint."""
        last = self._last.get(ref)
        return last is not None and replace(histogram, reset_hint=last.reset_hint) == last

    def remember(self, ref: int, histogram: Histogram) -> None:
        """Record a series' latest histogram from outside this head, to compare the next one with."""
        self._last[ref] = histogram

    def forget(self, refs: Refs) -> None:
        """Drop the remembered latest histograms of the series ``refs``, which have ended or switched to floats."""
        for ref in refs.tolist() if self._last else ():
            self._last.pop(ref, None)

    def with_hints(
        self, refs: Refs, histograms: Mapping[int, Histogram], late: Collection[int] = ()
    ) -> dict[int, Histogram]:
        """Set the "no reset" hints of histograms, keyed by index into ``refs``. Actual resets are detected on read.

        The out-of-order histograms at the indexes in ``late`` are left unchanged.
        """
        hinted = {}
        for index, histogram in histograms.items():
            if index in late:
                hinted[index] = histogram
                continue
            ref = int(refs[index])
            if histogram.reset_hint is not CounterResetHint.GAUGE:
                previous = self._last.get(ref)
                is_continuation = previous is not None and continues(previous, histogram)
                hint = CounterResetHint.NO_RESET if is_continuation else CounterResetHint.UNKNOWN
                histogram = replace(histogram, reset_hint=hint)  # noqa: PLW2901 - the same histogram with its hint
            hinted[index] = self._last[ref] = histogram
        return hinted
