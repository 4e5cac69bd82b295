"""Samples as columns: series that share their times stand in one matrix, so that a query works on all of them at once."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels

STALE_BITS: Final = 0x7FF0000000000002
"""The NaN that says "this series ended here". NaNs are told apart by their bits alone; a computed NaN is a value."""
ABSENT_BITS: Final = 0x7FF00000000000A5
"""The NaN that says "this series has no sample at this time". It never leaves the process."""

STALE: Final = float(np.uint64(STALE_BITS).view(np.float64))
ABSENT: Final = float(np.uint64(ABSENT_BITS).view(np.float64))


def is_stale(values: NDArray[np.float64]) -> NDArray[np.bool_]:
    bits: NDArray[np.uint64] = np.asarray(values).view(np.uint64)
    found: NDArray[np.bool_] = bits == np.uint64(STALE_BITS)
    return found


def is_absent(values: NDArray[np.float64]) -> NDArray[np.bool_]:
    bits: NDArray[np.uint64] = np.asarray(values).view(np.uint64)
    found: NDArray[np.bool_] = bits == np.uint64(ABSENT_BITS)
    return found


@dataclass(frozen=True, slots=True)
class SeriesGroup:
    """Series with the times that they share. No series stands in two groups of one answer.

    ``values[i, j]`` is the sample of ``labels[i]`` at ``times[j]``, or ``ABSENT``. ``histograms`` has, for a series that holds
    native histograms, those by the index of their time; ``values`` is ``ABSENT`` there, or ``STALE``.
    """

    labels: Sequence[Labels]
    times: NDArray[np.int64]
    """Milliseconds since 1970, ascending, none twice."""
    values: NDArray[np.float64]
    histograms: Mapping[int, Mapping[int, Histogram]] = field(default_factory=dict)
    """By the series' index, then by the time's."""
    start_times: NDArray[np.int64] | None = None
    """When the counters began, where known: the shape of ``values``, 0 for unknown."""
