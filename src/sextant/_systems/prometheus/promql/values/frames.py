"""Frames: instant vectors at all steps of a query, the intermediate result of every subexpression."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.values.grouping import RESERVED, Groups, group_by
from sextant._systems.prometheus.promql.values.histogram_cells import (
    Cells,
    as_objects,
    concatenated_cells,
    has_histogram,
)
from sextant._systems.prometheus.promql.values.label_cache import per_series, reusable

type Floats = NDArray[np.float64]
type Bools = NDArray[np.bool_]
type Ints = NDArray[np.int64]
type Objects = NDArray[Any]

SAME_LABELS: Final = "vector cannot contain metrics with the same labelset"
SHARED_MASK_CELLS: Final = 1 << 16
_SHORT_MASK: Final = 1024
"""A mask of up to this many cells is searched faster as bytes."""
_TRUE: Final = np.ones(SHARED_MASK_CELLS, np.bool_)
_TRUE.flags.writeable = False


@lru_cache(maxsize=256)
def full_mask(shape: tuple[int, ...]) -> Bools:
    """Return a read-only mask without gaps, of at most ``SHARED_MASK_CELLS``, which ``is_full`` recognizes at once."""
    return _TRUE[: shape[0] * shape[1]].reshape(shape)


def all_present(shape: tuple[int, ...]) -> Bools:
    """Return a mask without gaps, of any size, which must not be changed."""
    return full_mask(shape) if shape[0] * shape[1] <= SHARED_MASK_CELLS else np.ones(shape, np.bool_)


def is_full(mask: Bools) -> bool:
    """Whether a presence mask has no gaps."""
    if mask.size <= _SHORT_MASK:
        return False not in mask.tobytes()
    return mask.base is _TRUE or np.count_nonzero(mask) == mask.size


@dataclass(frozen=True)
class Grid:
    """The evenly spaced evaluation timestamps of an expression: start, step and count. Times are in milliseconds."""

    start: int
    step: int
    count: int

    @classmethod
    def between(cls, start: int, end: int, step: int) -> Grid:
        return cls(start, step, 0 if end < start else (end - start) // step + 1)

    @property
    def end(self) -> int:
        return self.start + (self.count - 1) * self.step

    @cached_property
    def times(self) -> Ints:
        """The timestamps. The array is shared, and must not be changed."""
        return np.arange(self.start, self.start + self.count * self.step, self.step, dtype=np.int64)

    @property
    def is_instant(self) -> bool:
        return self.count == 1


@dataclass(slots=True)
class Frame:
    """An instant vector at every step of a query: a matrix with a row per series and a column per step.

    Values are undefined where ``present`` is false.
    """

    labels: list[Labels]
    values: Floats
    present: Bools
    histograms: Cells | None = None
    """Histograms in the shape of ``values``. None if the frame has no histograms."""
    drops_name: Bools | None = None
    """Per series, whether its reserved labels are dropped at the end. Used only with delayed name removal."""

    @property
    def is_histogram(self) -> Bools:
        """A mask of the samples that are histograms."""
        if self.histograms is None:
            return np.zeros_like(self.present)
        return has_histogram(self.histograms) & self.present

    @property
    def is_used(self) -> Bools:
        """A mask of the series that have a sample at any step."""
        if self.present.shape[1] == 1:
            return self.present[:, 0]
        used: Bools = np.logical_or.reduce(self.present, axis=1)
        return used

    def rows(self, chosen: Ints | Bools) -> Frame:
        indexes = chosen.nonzero()[0] if chosen.dtype.kind == "b" else chosen
        if not len(indexes) and self.histograms is None:
            return empty_frame(self.values.shape[1])
        labels = self.labels
        return Frame(
            [labels[index] for index in indexes.tolist()],
            self.values.take(indexes, axis=0),
            self.present.take(indexes, axis=0),
            None if self.histograms is None else self.histograms[indexes],
            None if self.drops_name is None else self.drops_name[indexes],
        )

    def without_empty_rows(self) -> Frame:
        """Return the frame without series that have no sample."""
        if not self.labels or (self.present.size and is_full(self.present)):
            return self
        used = self.is_used
        return self if is_full(used) else self.rows(used)

    def repeated(self, count: int) -> Frame:
        """Repeat a result that was evaluated at a single step for ``count`` steps."""
        histograms = None if self.histograms is None else self.histograms[:, np.zeros(count, np.intp)]
        values, present = np.repeat(self.values, count, axis=1), np.repeat(self.present, count, axis=1)
        return Frame(self.labels, values, present, histograms, self.drops_name)

    def floats_only(self) -> Frame:
        if self.histograms is None:
            return self
        return Frame(self.labels, self.values, self.present & ~self.is_histogram, None, self.drops_name)


def empty_frame(count: int) -> Frame:
    return Frame([], np.empty((0, count)), full_mask((0, count)))


def stacked(frames: Sequence[Frame], count: int) -> Frame:
    """Concatenate the series of several instant vectors that each have ``count`` steps."""
    used = [frame for frame in frames if frame.labels]
    if not used:
        return empty_frame(count)
    if len(used) == 1:
        return used[0]
    return Frame(
        [labels for frame in used for labels in frame.labels],
        np.concatenate([frame.values for frame in used]),
        np.concatenate([frame.present for frame in used]),
        concatenated_cells([frame.histograms for frame in used], [frame.values.shape for frame in used]),
        np.concatenate(list(map(drops_of, used))) if any(frame.drops_name is not None for frame in used) else None,
    )


def histograms_of(frame: Frame) -> Objects:
    """Return a frame's histograms as a matrix of objects, with None for floats."""
    return np.full(frame.values.shape, None, dtype=object) if frame.histograms is None else as_objects(frame.histograms)


def drops_of(frame: Frame) -> Bools:
    return np.zeros(len(frame.labels), dtype=np.bool_) if frame.drops_name is None else frame.drops_name


def without_reserved(labels: Labels) -> Labels:
    if labels and labels[0][0] == NAME:
        labels = labels[1:]
    if not labels or labels[0][0] >= "a":  # the reserved names sort before that
        return labels
    return tuple([pair for pair in labels if pair[0] not in RESERVED])


@per_series
def without_names(all_labels: list[Labels]) -> list[Labels]:
    return list(map(without_reserved, all_labels))


def nameless(frame: Frame) -> Frame:
    """Drop the reserved labels of distinct series, and merge those that become equal, as ``merged`` does."""
    if not frame.labels or (labels := without_names(frame.labels)) == frame.labels:
        return frame
    return merged(Frame(labels, frame.values, frame.present, frame.histograms))


def merged(frame: Frame) -> Frame:
    """Merge series that have the same labels.

    Raises:
        QueryError: two of them have a sample at the same step.

    """
    if len(frame.labels) < 2 or is_distinct(frame.labels):
        return frame
    groups, _ = group_by(frame.labels)
    if groups.overlap(frame.present):
        raise QueryError(SAME_LABELS)
    return coalesced(frame, groups)


def coalesced(frame: Frame, groups: Groups) -> Frame:
    """Merge each group's series, which do not overlap in time, into its first."""
    firsts = groups.firsts
    result = frame.rows(firsts)
    later = (firsts[groups.ids] != np.arange(len(groups.ids))).nonzero()[0]
    rows, columns = frame.present[later].nonzero()
    rows = later[rows]
    targets = groups.ids[rows], columns
    result.values[targets], result.present[targets] = frame.values[rows, columns], True
    if frame.histograms is not None:
        sources = firsts[:, np.newaxis].repeat(frame.values.shape[1], axis=1)
        sources[targets] = rows
        result.histograms = frame.histograms[sources, np.arange(sources.shape[1])]
    if frame.drops_name is not None:
        result.drops_name = groups.any(frame.drops_name)
    return result


@reusable
def is_distinct(all_labels: list[Labels]) -> bool:
    distinct = {labels for labels in all_labels}  # noqa: C416 - one call of set() would stall other threads
    return len(distinct) == len(all_labels)


def map_histograms(frame: Frame, function: Callable[[Histogram], float]) -> Frame:
    """Apply ``function`` to every native histogram sample, giving floats. Float samples are dropped."""
    found = frame.is_histogram
    values = np.zeros_like(frame.values)
    if frame.histograms is not None:
        values[found] = list(map(function, as_objects(frame.histograms[found])))
    return Frame(frame.labels, values, found, None, frame.drops_name)
