"""Columnar samples: series with the same timestamps share one matrix, so that queries can be vectorized."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.histogram_cells import HistogramRows

STALE_BITS: Final = 0x7FF0000000000002
"""Bit pattern of the stale marker, a special NaN. Other NaNs are ordinary values."""
ABSENT_BITS: Final = 0x7FF00000000000A5
"""Bit pattern of the NaN that means "no sample at this timestamp". It is internal to the process."""

STALE: Final = float(np.uint64(STALE_BITS).view(np.float64))
ABSENT: Final = float(np.uint64(ABSENT_BITS).view(np.float64))


def is_stale(values: NDArray[np.float64]) -> NDArray[np.bool_]:
    bits: NDArray[np.uint64] = np.asarray(values).view(np.uint64)
    found: NDArray[np.bool_] = bits == STALE_BITS
    return found


def is_absent(values: NDArray[np.float64]) -> NDArray[np.bool_]:
    bits: NDArray[np.uint64] = np.asarray(values).view(np.uint64)
    found: NDArray[np.bool_] = bits == ABSENT_BITS
    return found


@dataclass(frozen=True, slots=True)
class SeriesGroup:
    """Series that share their timestamps. A series is in only one group of a result.

    ``values[i, j]`` is the sample of ``labels[i]`` at ``times[j]``, or ``ABSENT``. Native histograms are in
    ``histograms``; ``values`` is ``ABSENT`` or ``STALE`` at their positions.
    """

    labels: Sequence[Labels]
    times: NDArray[np.int64]
    """Unix milliseconds, strictly ascending."""
    values: NDArray[np.float64]
    histograms: Mapping[int, Mapping[int, Histogram]] = field(default_factory=dict)
    """Native histograms by series index, then by timestamp index."""
    start_times: NDArray[np.int64] | None = None
    """Counter start timestamps, in the shape of ``values``. 0 means unknown."""


@dataclass(frozen=True, slots=True)
class RaggedGroup:
    """Series that each have their own timestamps. Their samples are stored one series after another."""

    labels: Sequence[Labels]
    counts: NDArray[np.int64]
    """The number of samples of each series, at least 1."""
    times: NDArray[np.int64]
    values: NDArray[np.float64]
    """The sample values. None is ``ABSENT``."""
    table: HistogramRows | None = None
    """If given, the series are native histograms, and each value is a row number of this table or ``STALE``.

    The table has the histograms in the order of the samples. For series that also have floats, it is ``MixedCells``.
    """
