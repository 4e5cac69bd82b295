"""What readers of expositions hand on, and how samples by line become columns without duplicates."""

from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import compress
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from sextant.foundation.errors import SextantError
from sextant.prometheus.model.batch import Exemplar, Metadata
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels, labels_of

Floats = NDArray[np.float64]
Integers = NDArray[np.int64]


def most_entries(sample_limit: int) -> int:
    """Return how many lines or metrics are looked at, those that relabelling drops and comments included."""
    return max(1_500_000, 3 * sample_limit) if sample_limit else 1 << 62


class ExpositionError(SextantError):
    """What a target exposes is not in the form that it claims, or goes beyond a limit."""


class LabelLimitError(ExpositionError):
    """A series has too many labels, or too long ones."""


class SampleLimitError(ExpositionError):
    """There are more samples than allowed; the counts are those of the whole exposition."""

    def __init__(self, message: str, *, scraped: int, kept: int) -> None:
        super().__init__(message)
        self.scraped = scraped
        self.kept = kept


class Admission(Protocol):
    """Decides which series of a target are kept and by which labels."""

    def __call__(self, labels: Labels) -> Labels | None:
        """Return the labels by which a series is kept, or None.

        Raises:
            ExpositionError: the series breaks a limit; the whole exposition is refused.

        """
        ...


class AdmitAll:
    """Keeps every series as it is, but for empty labels."""

    def __call__(self, labels: Labels) -> Labels | None:
        return labels_of(labels)


@dataclass(slots=True)
class Columns:
    """The samples of one exposition that were admitted.

    ``series`` is the **same object** as in the exposition before as long as the same series come in the same order. No series stands
    in it twice: of samples without a time the first one counts, of those with one the last.
    """

    series: Sequence[Labels]
    values: Floats
    scraped: int = 0
    """Samples in the exposition."""
    kept: int = 0
    """Those that were admitted, repeated ones too."""
    histograms: Mapping[int, Histogram] = field(default_factory=dict)
    times: Mapping[int, int] = field(default_factory=dict)
    start_times: Mapping[int, int] = field(default_factory=dict)
    exemplars: Mapping[int, Sequence[Exemplar]] = field(default_factory=dict)
    metadata: Mapping[str, Metadata] = field(default_factory=dict)
    """Of families whose metadata are new or have changed."""

    @property
    def repeated(self) -> int:
        return self.kept - len(self.series)


Reading = Generator[None, None, Columns]
"""Reads piece by piece: whoever has other work does it in between."""


class Reader(Protocol):
    """Reads the expositions of one target, in their order."""

    def reading(self, body: bytes) -> Reading:
        """Read ``body``.

        Raises:
            ExpositionError: it is malformed or breaks a limit; the reader goes on with the next one.

        """
        ...


def read(reader: Reader, body: bytes) -> Columns:
    """Read ``body`` without a pause."""
    reading = reader.reading(body)
    while True:
        try:
            next(reading)
        except StopIteration as end:
            columns: Columns = end.value
            return columns


@dataclass(slots=True)
class Selection:
    """Which samples of a layout are kept, by their place among all samples."""

    series: tuple[Labels, ...]
    taken: Integers | None
    """None takes all."""
    kept: int

    @classmethod
    def of(
        cls, labels: Sequence[Labels | None], *, last_counts: Callable[[int], bool] = lambda _: False
    ) -> "Selection":
        """Select what is not None, each object once. Equal labels must be one object.

        ``last_counts`` says whether a later sample of the same series takes the place of an earlier one.
        """
        flags = [item is not None for item in labels]
        series = [item for item in labels if item is not None]
        kept = len(series)
        if kept == len(set(map(id, series))):
            taken = None if kept == len(labels) else np.flatnonzero(np.array(flags, dtype=np.bool_))
            return cls(tuple(series), taken, kept)
        places: dict[int, int] = {}
        for place in compress(range(len(labels)), flags):
            identity = id(labels[place])
            if identity not in places or last_counts(place):
                places[identity] = place
        chosen = sorted(places.values())
        return cls(tuple(item for place in chosen if (item := labels[place]) is not None), np.array(chosen), kept)

    def take(self, values: Floats) -> Floats:
        return values if self.taken is None else values[self.taken]

    def places(self) -> Mapping[int, int] | None:
        """Return the place among the kept by the place among all; None where they are the same."""
        return None if self.taken is None else {place: index for index, place in enumerate(self.taken.tolist())}
