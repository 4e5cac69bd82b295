"""Query results."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.promql.syntax.functions import ValueType
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels

NO_HISTOGRAMS: Final[Mapping[int, Mapping[int, Histogram]]] = {}


@dataclass(frozen=True, slots=True)
class Result:
    """A query result: one row per series, over shared timestamps.

    ``type`` is ``vector``, ``scalar``, ``string`` or ``matrix``. An instant query for a range vector gives a matrix
    over the timestamps of its samples. A scalar is one row without labels.
    """

    type: ValueType
    labels: Sequence[Labels]
    """The label set of each series. A matrix is sorted by labels; a vector keeps the order that the expression gave."""
    times: NDArray[np.int64]
    """Milliseconds since 1970, ascending."""
    values: NDArray[np.float64]
    """Values by series and timestamp. Undefined where ``present`` is false or the sample is a histogram."""
    present: NDArray[np.bool_]
    histograms: Mapping[int, Mapping[int, Histogram]] = field(default_factory=lambda: NO_HISTOGRAMS)
    """Native histograms by series index, then by timestamp index."""
    text: str = ""
    """The value of a string result."""
    warnings: tuple[str, ...] = ()
    infos: tuple[str, ...] = ()
    samples: int = 0
    """How many samples were read."""
    peak_samples: int = 0
    """The peak number of samples in memory."""
    series: int = 0
    """How many series were read."""

    def notes(self, limit: int = 10) -> tuple[list[str], list[str]]:
        """Return the warnings and infos for the HTTP API.

        Each list is cut to ``limit`` entries, plus a count of those omitted.
        """
        return _first(self.warnings, limit, "warning"), _first(self.infos, limit, "info")


def _first(notes: Sequence[str], limit: int, kind: str) -> list[str]:
    rest = len(notes) - limit
    return [*notes[:limit], *([f"{rest} more {kind} annotations omitted"] if rest > 0 else [])]
