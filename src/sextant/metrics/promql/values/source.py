"""How an evaluation reads its storage, and how far it may go."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final

from sextant.metrics.model.samples import SeriesGroup
from sextant.metrics.model.storage import Incomplete, Queryable
from sextant.metrics.promql.syntax.ast import Span
from sextant.metrics.promql.syntax.errors import (
    CostLimitError,
    QueryCanceledError,
    QueryTimeoutError,
    TooManySamplesError,
)
from sextant.metrics.promql.values.frames import Frame
from sextant.metrics.promql.values.histogram_stats import drop_buckets
from sextant.metrics.promql.values.samples import Samples, read
from sextant.prometheus.model.labels import Matcher

BATCH: Final = 1 << 22
"""About how many stored samples are worked on at once."""
_DURING: Final = "expression evaluation"


def _every_minute(_range: int) -> int:
    return 60_000


@dataclass(frozen=True, slots=True)
class Options:
    """How expressions are evaluated; durations are milliseconds."""

    lookback: int = 300_000
    """How old a sample may be to count as the present one."""
    subquery_step: Callable[[int], int] = _every_minute
    """Gives the step of subqueries without one, from their range; it is the interval of rules by default."""
    removes_names_late: bool = False
    """Prometheus' feature ``promql-delayed-name-removal``."""
    has_type_labels: bool = False
    """Its feature ``type-and-unit-labels``."""
    uses_start_times: bool = False
    """Its feature ``use-start-timestamps``."""


@dataclass(frozen=True, slots=True)
class Limits:
    """How far one query may go. ``is_timed_out`` and ``is_canceled`` are asked often and must be quick."""

    max_samples: int = 50_000_000
    is_timed_out: Callable[[], bool] = lambda: False
    is_canceled: Callable[[], bool] = lambda: False
    max_series: int = 0
    max_read: int = 0
    """Series and samples read from the storage in all; 0 is any number."""


@dataclass(slots=True)
class Guard:
    """Ends a query that goes too far, and counts what it does."""

    limits: Limits
    read: int = 0
    peak: int = 0
    series: int = 0

    def check(self) -> None:
        """Return if the query may go on.

        Raises:
            QueryTimeoutError: it took too long.
            QueryCanceledError: it is no longer wanted.

        """
        if self.limits.is_canceled():
            raise QueryCanceledError(f"query was canceled in {_DURING}")
        if self.limits.is_timed_out():
            raise QueryTimeoutError(f"query timed out in {_DURING}")

    def expect(self, samples: int) -> None:
        """Refuse a result of so many samples before there is memory for it.

        Raises:
            TooManySamplesError: it is too large.

        """
        if samples > self.limits.max_samples:
            raise TooManySamplesError("query processing would load too many samples into memory in query execution")

    def charge(self, series: int, samples: int) -> None:
        self.series += series
        self.read += samples
        if 0 < self.limits.max_series < self.series:
            raise CostLimitError("query would load too many series into memory in query execution")
        if 0 < self.limits.max_read < self.read:
            raise CostLimitError("query would read too many samples in query execution")

    def hold(self, frame: Frame) -> None:
        self.peak = max(self.peak, frame.values.size)
        self.expect(self.peak)


@dataclass(slots=True)
class Reader:
    """Reads the storage for one query."""

    source: Queryable
    options: Options
    guard: Guard
    of_totals: frozenset[Span] = frozenset()
    """The selectors that need no buckets of native histograms."""
    warnings: set[str] = field(default_factory=set)
    """Why samples may be missing."""

    def batches(
        self, matchers: tuple[Matcher, ...], first: int, last: int, steps: int, *, keeps_stale: bool, span: Span | None
    ) -> Iterator[Samples]:
        """Yield the samples between two times, both included, some series at a time."""
        waiting: list[SeriesGroup] = []
        size = rows = 0
        groups = self.source.select(matchers, first, last)
        if isinstance(groups, Incomplete):
            self.warnings.update(groups.warnings)
        for group in groups:
            self.guard.check()
            waiting.append(group)
            size += group.values.size
            rows += len(group.labels)
            self.guard.expect(rows * steps)
            if size >= BATCH:
                yield self._sorted(waiting, span, keeps_stale=keeps_stale)
                waiting, size = [], 0
        yield self._sorted(waiting, span, keeps_stale=keeps_stale)

    def _sorted(self, groups: list[SeriesGroup], span: Span | None, *, keeps_stale: bool) -> Samples:
        samples = read(groups, keeps_stale=keeps_stale, uses_start_times=self.options.uses_start_times)
        self.guard.charge(sum(len(group.labels) for group in groups), samples.count)
        for series in samples.mixed if span in self.of_totals else ():
            drop_buckets(series)
        return samples
