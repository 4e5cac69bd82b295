"""The columnar result of parsing an exposition, the reader interface, and deduplication of samples."""

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import compress
from typing import Protocol, cast

import numpy as np
from numpy.typing import NDArray

from sextant._shared.foundation.errors import SextantError
from sextant._shared.promlib.columns.columns import ExemplarColumns, HistogramColumns
from sextant._shared.promlib.model.batch import Exemplar, ExplicitTimes, Metadata, SeriesTuple, identities
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, labels_of

type Floats = NDArray[np.float64]
type Integers = NDArray[np.int64]


def max_entries(sample_limit: int) -> int:
    """Return how many lines or metrics of one scrape may be parsed, given the job's ``sample_limit``.

    Comments and samples that relabeling drops count too. A ``sample_limit`` of 0 means no limit.
    """
    return max(1_500_000, 3 * sample_limit) if sample_limit else 1 << 62


class ExpositionError(SextantError):
    """A scrape response is malformed or exceeds a limit."""

    scraped = 0
    """The samples before the fault, if the reader counts them."""
    kept = 0
    """How many of those remain after relabeling."""


class LabelLimitError(ExpositionError):
    """A series has too many labels, or too long ones."""


class SampleLimitError(ExpositionError):
    """``sample_limit`` is exceeded. The counts cover the whole scrape."""

    def __init__(self, message: str, *, scraped: int, kept: int) -> None:
        super().__init__(message)
        self.scraped = scraped
        self.kept = kept


class Admission(Protocol):
    """The parser's metric relabeling hook: decides which scraped series are kept, and with which labels."""

    def __call__(self, labels: Labels) -> Labels | None:
        """Return the final labels of a series, or None to drop it.

        Raises:
            ExpositionError: the series exceeds a limit, which fails the whole scrape.

        """
        ...


class AdmitAll:
    """Keeps every series, only removing labels with empty values."""

    def __call__(self, labels: Labels) -> Labels | None:
        return labels_of(labels)


@dataclass(slots=True)
class Columns:
    """The samples of one scrape after metric relabeling, as parallel arrays of series and values.

    ``series`` is the **same object** as in the previous scrape while the same series arrive in the same order. It has
    no duplicates: the first sample wins among those without timestamps, the last among those with.
    """

    series: Sequence[Labels]
    values: Floats
    scraped: int = 0
    """The number of samples that the target exposed."""
    kept: int = 0
    """The number of samples that remain after relabeling, including duplicates."""
    histograms: Mapping[int, Histogram] = field(default_factory=dict)
    times: Mapping[int, int] = field(default_factory=dict)
    start_times: Mapping[int, int] = field(default_factory=dict)
    exemplars: Mapping[int, Sequence[Exemplar]] = field(default_factory=dict)
    metadata: Mapping[str, Metadata] = field(default_factory=dict)
    """New or changed metadata, by metric family."""

    @property
    def repeated(self) -> int:
        return self.kept - len(self.series)

    def among(self, taken: Integers | None, series: Sequence[Labels]) -> Columns:
        """Return the samples at the ascending indexes ``taken``, whose labels are ``series``. None takes all."""
        if taken is None:
            return self if series is self.series else replace(self, series=series)
        return replace(
            self,
            series=series,
            values=self.values[taken],
            histograms=HistogramColumns.of(self.histograms).among(taken),
            times=ExplicitTimes.of(self.times).among(taken) if self.times else {},
            start_times=ExplicitTimes.of(self.start_times).among(taken) if self.start_times else {},
            exemplars=ExemplarColumns.of(self.exemplars).among(taken),
        )

    def without(self, places: Sequence[int] | Integers) -> Columns:
        """Return the samples except those at the indexes ``places``."""
        is_taken = np.ones(len(self.series), np.bool_)
        is_taken[np.asarray(places, np.int64)] = False
        series = SeriesTuple.of(compress(self.series, is_taken.tolist()), identities(self.series)[is_taken])
        return self.among(np.flatnonzero(is_taken), series)


type Reading = Generator[None, None, Columns]
"""An incremental parse. It yields regularly, so that the caller can do other work."""


class Reader(Protocol):
    """Parses the successive scrape responses of one target."""

    def reading(self, body: bytes) -> Reading:
        """Return a generator that parses the scrape response ``body`` in steps, and finally returns the samples.

        Raises:
            ExpositionError: it is malformed or exceeds a limit; the reader stays usable.

        """
        ...


def read(reader: Reader, body: bytes) -> Columns:
    """Parse a whole scrape response with ``reader`` in one go, without pausing for the event loop."""
    reading = reader.reading(body)
    while True:
        try:
            next(reading)
        except StopIteration as end:
            columns: Columns = end.value
            return columns


@dataclass(slots=True)
class Selection:
    """The indexes of a scrape's samples that remain after relabeling and deduplication."""

    series: tuple[Labels, ...]
    taken: Integers | None
    """None selects all samples."""
    kept: int

    @classmethod
    def of(cls, labels: Sequence[Labels | None], *, last_counts: Callable[[int], bool] = lambda _: False) -> Selection:
        """Select the samples to keep, one per series.

        ``labels`` has each sample's labels, or None if it is dropped. Series are compared by identity, so equal labels
        must be the same object. With ``last_counts`` the last duplicate wins, otherwise the first.
        """
        ids = identities(labels)
        is_taken = ids != id(None)
        ordered = np.sort(ids[is_taken])
        repeated = ordered[1:][ordered[1:] == ordered[:-1]]
        if len(repeated):
            duplicates = np.flatnonzero(np.isin(ids, repeated))
            winners: dict[int, int] = {}
            for place, identity in zip(duplicates.tolist(), ids[duplicates].tolist(), strict=True):
                if identity not in winners or last_counts(place):
                    winners[identity] = place
            is_taken[duplicates] = False
            is_taken[list(winners.values())] = True
        series = cast("Sequence[Labels]", labels)  # no None is taken
        if is_taken.all():
            return cls(SeriesTuple.of(series, ids), None, len(ordered))
        taken = np.flatnonzero(is_taken)
        return cls(SeriesTuple.of(compress(series, is_taken.tolist()), ids[taken]), taken, len(ordered))

    def take(self, values: Floats) -> Floats:
        return values if self.taken is None else values[self.taken]

    def places(self) -> Mapping[int, int] | None:
        """Map each sample's index to its index among the kept samples. Return None if all are kept."""
        return None if self.taken is None else _Places(self.taken)


class _Places(Mapping[int, int]):
    """The position of each of some sample indexes. The table is built on first use, as most scrapes need none."""

    def __init__(self, taken: Integers) -> None:
        self._taken = taken

    @cached_property
    def _table(self) -> dict[int, int]:
        return dict(zip(self._taken.tolist(), range(len(self._taken)), strict=True))

    def __getitem__(self, place: int) -> int:
        return self._table[place]

    def __contains__(self, place: object) -> bool:
        return place in self._table

    def __iter__(self) -> Iterator[int]:
        return iter(self._table)

    def __len__(self) -> int:
        return len(self._taken)
