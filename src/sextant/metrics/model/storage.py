"""What a storage of samples offers to those who read it and to those who write it. Times are milliseconds since 1970."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol

from sextant.metrics.model.samples import SeriesGroup
from sextant.prometheus.model.batch import Exemplar, Metadata
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels, Matcher


@dataclass(frozen=True, slots=True)
class Incomplete:
    """What ``Queryable.select`` returns when a part of the storage did not answer."""

    groups: Iterable[SeriesGroup]
    warnings: Sequence[str]

    def __iter__(self) -> Iterator[SeriesGroup]:
        return iter(self.groups)


class Queryable(Protocol):
    """The reading side: plain calls that may take processor time, safe in another thread than the writer's.

    ``start`` and ``end`` are both included. Every list is sorted; ``limit`` 0 means all. Several ``matcher_sets`` mean "or".
    """

    def select(self, matchers: Sequence[Matcher], start: int, end: int) -> Iterable[SeriesGroup]:
        """Return the series that have samples in the range; groups in no particular order."""
        ...

    def series(
        self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0
    ) -> list[Labels]: ...

    def label_names(
        self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0
    ) -> list[str]: ...

    def label_values(
        self, name: str, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0
    ) -> list[str]: ...


@dataclass(frozen=True, slots=True)
class Sample:
    """One sample of one series on its way into a storage."""

    labels: Labels
    time: int
    value: float | Histogram
    start_time: int = 0
    exemplars: tuple[Exemplar, ...] = ()


class Refusal(StrEnum):
    """Why a sample was not taken; the values are Prometheus' words."""

    OUT_OF_ORDER = "out of order sample"
    DUPLICATE = "duplicate sample for timestamp"
    TOO_OLD = "too old sample"
    OUT_OF_BOUNDS = "out of bounds"
    HISTOGRAM = "invalid native histogram"


class Appendable(Protocol):
    """The writing side for rules, remote write and OTLP, on the event loop's thread; scrapes write through ``scrape.batch.Sink``."""

    def append(self, samples: Sequence[Sample]) -> list[tuple[Sample, Refusal]]:
        """Take in samples of any series and return those that were refused. The same sample again is no fault.

        Raises:
            OSError: nothing was taken, as it could not be logged.

        """
        ...

    def set_metadata(self, metric: str, metadata: Metadata) -> None: ...
