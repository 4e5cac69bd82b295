"""What a query gives."""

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
    """Series as rows over one grid of times.

    ``type`` is ``vector``, ``scalar`` or ``string`` of an instant query, or ``matrix``. A range vector asked for at an instant is a
    matrix too, whose grid has the times of its samples. A scalar is one row without labels.
    """

    type: ValueType
    labels: Sequence[Labels]
    """Sorted in a matrix; in the order of the expression in a vector."""
    times: NDArray[np.int64]
    """Milliseconds since 1970, ascending."""
    values: NDArray[np.float64]
    """By series and time; without meaning where ``present`` is false, or a histogram stands."""
    present: NDArray[np.bool_]
    histograms: Mapping[int, Mapping[int, Histogram]] = field(default_factory=lambda: NO_HISTOGRAMS)
    """By the index of the series, then of the time."""
    text: str = ""
    """What a string is."""
    warnings: tuple[str, ...] = ()
    infos: tuple[str, ...] = ()
    samples: int = 0
    """How many samples were read."""
    peak_samples: int = 0
    """How many were held at once."""
    series: int = 0
    """How many series were read."""

    def notes(self, most: int = 10) -> tuple[list[str], list[str]]:
        """Return warnings and infos as the HTTP API lists them: the first ones, and how many more there are."""
        return _first(self.warnings, most, "warning"), _first(self.infos, most, "info")


def _first(notes: Sequence[str], most: int, kind: str) -> list[str]:
    rest = len(notes) - most
    return [*notes[:most], *([f"{rest} more {kind} annotations omitted"] if rest > 0 else [])]
