"""The read interface of a storage, ``Queryable``, and single samples. Times are Unix milliseconds."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Protocol

from sextant._shared.promlib.model.batch import Exemplar
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, Matcher
from sextant._systems.prometheus.model.samples import RaggedGroup, SeriesGroup


@dataclass(frozen=True, slots=True)
class PartialResult:
    """A result of ``Queryable.select`` that involved remote storages. It is partial if there are ``warnings``."""

    groups: Iterable[SeriesGroup]
    warnings: Sequence[str]

    def __iter__(self) -> Iterator[SeriesGroup]:
        return iter(self.groups)


class ColumnarResult(ABC):
    """A result of ``Queryable.select`` that can also be read in the forms that the PromQL engine evaluates fastest."""

    @abstractmethod
    def __iter__(self) -> Iterator[SeriesGroup]: ...

    @abstractmethod
    def columns(self) -> Iterator[SeriesGroup | RaggedGroup]:
        """Yield the same series, with small groups and native histograms gathered into ragged groups."""

    @abstractmethod
    def matrix(self) -> SeriesGroup | None:
        """Return the same series as one small matrix of finite floats without gaps, or None if they are not that.

        If no series matches, the matrix has no rows.
        """

    def parts(self) -> Sequence[ColumnarResult]:
        """Return the result in parts, if its series are of kinds that are read faster separately."""
        return ()

    def latest(self) -> SeriesGroup | None:
        """Return each series' last float as a matrix of one column, or None if that takes reading all samples.

        The column has the time at which the range ends. Series whose last sample is a stale marker are left out.
        """
        return None


class Queryable(Protocol):
    """The read interface of a storage. Calls may be CPU-heavy, and are safe outside the writer's thread.

    ``start`` and ``end`` are inclusive. Lists are sorted, a ``limit`` of 0 means all, and ``matcher_sets`` are ORed.
    """

    def select(self, matchers: Sequence[Matcher], start: int, end: int) -> Iterable[SeriesGroup]:
        """Return the matching series that have samples in the time range, grouped by shared timestamps.

        The groups are in no particular order.
        """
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
    """A sample to append, with the labels of its series."""

    labels: Labels
    time: int
    value: float | Histogram
    start_time: int = 0
    exemplars: tuple[Exemplar, ...] = ()


class Refusal(StrEnum):
    """Why a sample was rejected. The values are Prometheus' error messages."""

    OUT_OF_ORDER = "out of order sample"
    DUPLICATE = "duplicate sample for timestamp"
    TOO_OLD = "too old sample"
    OUT_OF_BOUNDS = "out of bounds"
    HISTOGRAM = "invalid native histogram"
    SUPERSEDED = "sample is not newer than another one of the same append"
    """Prometheus drops such a sample only when it commits, so its sender gets no error."""
