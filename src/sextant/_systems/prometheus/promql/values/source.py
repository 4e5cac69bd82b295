"""Engine options, query limits, and batched reading from the storage."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from sextant._shared.promlib.model.labels import Matcher
from sextant._systems.prometheus.model.samples import RaggedGroup, SeriesGroup
from sextant._systems.prometheus.model.storage import ColumnarResult, PartialResult, Queryable
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.syntax.errors import (
    CostLimitError,
    QueryCanceledError,
    QueryTimeoutError,
    TooManySamplesError,
)
from sextant._systems.prometheus.promql.values.frames import Frame
from sextant._systems.prometheus.promql.values.histogram_stats import without_buckets
from sextant._systems.prometheus.promql.values.label_cache import stop_caching
from sextant._systems.prometheus.promql.values.samples import Block, Samples, read
from sextant._systems.prometheus.promql.values.sparse import SparseFrame

BATCH: Final = 1 << 22
"""Approximate number of samples processed per batch."""
TOO_MANY_SAMPLES: Final = "query processing would load too many samples into memory in query execution"
OUT_OF_MEMORY: Final = f"{TOO_MANY_SAMPLES}: the server has too little free memory"
_BYTES_PER_SAMPLE: Final = 64
"""What computing one sample may take, with temporary arrays. Subqueries were measured at 18 to 65."""
_DURING: Final = "expression evaluation"

type Selected = SeriesGroup | Iterable[SeriesGroup | RaggedGroup]
"""A selector's series: one matrix, as ``ColumnarResult.matrix`` or ``latest`` gives, or groups to be read."""


def _every_minute(_range: int) -> int:
    return 60_000


@dataclass(frozen=True, slots=True)
class Options:
    """Engine options. Durations are in milliseconds."""

    lookback: int = 300_000
    """The lookback delta: how far back an instant selector looks for a sample."""
    subquery_step: Callable[[int], int] = _every_minute
    """Returns the default subquery step for a range; normally the rule evaluation interval."""
    removes_names_late: bool = False
    """Prometheus' feature ``promql-delayed-name-removal``."""
    has_type_labels: bool = False
    """Prometheus' feature ``type-and-unit-labels``."""
    uses_start_times: bool = False
    """Prometheus' feature ``use-start-timestamps``."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits of one query. ``is_timed_out`` and ``is_canceled`` are called often and must be fast."""

    max_samples: int = 50_000_000
    is_timed_out: Callable[[], bool] = lambda: False
    is_canceled: Callable[[], bool] = lambda: False
    max_series: int = 0
    max_read: int = 0
    """Limit on the total series and samples read from the storage. 0 means unlimited."""
    lacks_memory: Callable[[int], bool] = lambda _size: False
    """Whether the query must fail rather than allocate so many more bytes. It is often called with 0."""


@dataclass(slots=True)
class Guard:
    """Enforces a query's limits and collects its statistics."""

    limits: Limits
    read: int = 0
    peak: int = 0
    series: int = 0

    def check(self) -> None:
        """Check for timeout, cancellation and lack of memory.

        Raises:
            QueryTimeoutError: the query timed out.
            QueryCanceledError: the query was cancelled.
            TooManySamplesError: memory has run short.

        """
        if self.limits.is_canceled():
            raise QueryCanceledError(f"query was canceled in {_DURING}")
        if self.limits.is_timed_out():
            raise QueryTimeoutError(f"query timed out in {_DURING}")
        if self.limits.lacks_memory(0):
            raise TooManySamplesError(OUT_OF_MEMORY)

    def expect(self, samples: int) -> None:
        """Check the sample limit and the free memory before allocating a result of this size.

        Raises:
            TooManySamplesError: the limit would be exceeded.

        """
        if samples > self.limits.max_samples:
            raise TooManySamplesError(TOO_MANY_SAMPLES)
        if self.limits.lacks_memory(samples * _BYTES_PER_SAMPLE):
            raise TooManySamplesError(OUT_OF_MEMORY)

    def charge(self, series: int, samples: int) -> None:
        self.series += series
        self.read += samples
        if 0 < self.limits.max_series < self.series:
            raise CostLimitError("query would load too many series into memory in query execution")
        if 0 < self.limits.max_read < self.read:
            raise CostLimitError("query would read too many samples in query execution")

    def hold(self, frame: Frame | SparseFrame) -> None:
        """Count the samples of an intermediate result towards the peak and the sample limit."""
        if frame.values.size > self.peak:
            samples = int(np.count_nonzero(frame.present)) if isinstance(frame, Frame) else len(frame.values)
            self.peak = max(self.peak, samples)
            self.expect(self.peak)


@dataclass(slots=True)
class Reader:
    """Reads the storage for one query."""

    source: Queryable
    options: Options
    guard: Guard
    of_totals: frozenset[Span] = frozenset()
    """The query positions of the selectors that need only the count and sum of native histograms, not the buckets."""
    warnings: set[str] = field(default_factory=set)
    """Storage warnings that explain why samples may be missing."""
    keeps_order: bool = True
    """Whether aggregations take series in the storage's order. Sextant's storages have none, so labels decide."""

    def select(
        self, matchers: tuple[Matcher, ...], first: int, last: int, *, needs_only_last: bool = False
    ) -> Selected:
        """Select series from the storage, with their samples from ``first`` to ``last`` inclusive."""
        groups = self.source.select(matchers, first, last)
        self.keeps_order &= getattr(self.source, "has_series_order", True)
        if isinstance(groups, PartialResult):
            self.keeps_order = False
            self.warnings.update(groups.warnings)
            stop_caching()  # nothing else holds labels from remote read, and the cache does not weigh them
        elif isinstance(groups, ColumnarResult):
            self.keeps_order = False
            return self.as_matrix(groups, needs_only_last=needs_only_last)
        return groups

    def as_matrix(self, groups: ColumnarResult, *, needs_only_last: bool) -> Selected:
        """Read a result as one matrix if the storage can, or else return it unread."""
        if matrix := (needs_only_last and groups.latest()) or groups.matrix():
            self.guard.charge(len(matrix.labels), matrix.values.size)
            return matrix
        return groups

    def batches(
        self, matchers: tuple[Matcher, ...], first: int, last: int, steps: int, *, keeps_stale: bool, span: Span | None
    ) -> Iterator[Samples]:
        """Select series and yield their samples in batches: ``select``, then ``batches_of``."""
        yield from self.batches_of(self.select(matchers, first, last), steps, keeps_stale=keeps_stale, span=span)

    def batches_of(self, groups: Selected, steps: int, *, keeps_stale: bool, span: Span | None) -> Iterator[Samples]:
        """Yield the samples of selected series in batches.

        The number of series times ``steps`` is checked against the query's sample limit; a caller that does not
        allocate that passes 0. Stale markers are dropped unless ``keeps_stale``. ``span`` is the selector's position in
        the query.
        """
        if isinstance(groups, SeriesGroup):
            self.guard.expect(len(groups.labels) * steps)
            blocks = [Block(list(groups.labels), groups.times[np.newaxis, :], groups.values)] if groups.labels else []
            yield Samples(blocks, [], groups.values.size)
            return
        waiting: list[SeriesGroup | RaggedGroup] = []
        size = rows = 0
        for group in groups.columns() if isinstance(groups, ColumnarResult) else groups:
            self.guard.check()
            waiting.append(group)
            size += group.values.size
            if isinstance(group, RaggedGroup) and group.table is not None:
                size += group.table.size
            rows += len(group.labels)
            self.guard.expect(rows * steps)
            if size >= BATCH:
                yield self._sorted(waiting, span, keeps_stale=keeps_stale)
                waiting, size = [], 0
        yield self._sorted(waiting, span, keeps_stale=keeps_stale)

    def _sorted(self, groups: list[SeriesGroup | RaggedGroup], span: Span | None, *, keeps_stale: bool) -> Samples:
        samples = read(groups, keeps_stale=keeps_stale, uses_start_times=self.options.uses_start_times)
        self.guard.charge(sum(len(group.labels) for group in groups), samples.count)
        if span in self.of_totals:
            samples = without_buckets(samples)
        return samples
