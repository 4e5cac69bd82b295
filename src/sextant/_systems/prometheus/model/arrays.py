"""Array helpers for ragged data: rows of different lengths that are stored one after another."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray


def ranges(firsts: NDArray[np.intp], counts: NDArray[np.intp]) -> NDArray[np.intp]:
    """Return the concatenation of ``range(first, first + count)`` for each pair from ``firsts`` and ``counts``."""
    ends = counts.cumsum()
    total = int(ends[-1]) if len(ends) else 0
    numbers: NDArray[np.intp] = (firsts + counts - ends).repeat(counts).astype(np.intp, copy=False)
    numbers += np.arange(total)
    return numbers


def marked_cells(mask: NDArray[np.bool_]) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    """Return the rows and columns where a matrix is true. ``nonzero`` skips false cells quickly only in a vector."""
    cells = mask.ravel().nonzero()[0]
    rows = cells // mask.shape[1]
    return rows, cells - rows * mask.shape[1]


def run_starts(keys: NDArray[Any]) -> NDArray[np.intp]:
    """Return the index at which each run of equal ``keys`` starts."""
    is_start = np.empty(len(keys), np.bool_)
    is_start[:1] = True
    np.not_equal(keys[1:], keys[:-1], out=is_start[1:])
    return is_start.nonzero()[0]


def run_lengths(starts: NDArray[np.intp], total: int) -> NDArray[np.intp]:
    """Return the lengths of consecutive runs that begin at ``starts`` and together have ``total`` items."""
    lengths = np.empty(len(starts), np.intp)
    lengths[:-1] = starts[1:]
    lengths[-1:] = total
    lengths -= starts
    return lengths


def counts_without(counts: NDArray[np.intp], is_dropped: NDArray[np.bool_]) -> NDArray[np.intp]:
    """Return the lengths of rows with ``counts`` items, once the items in the mask ``is_dropped`` are removed."""
    dropped_so_far = is_dropped.nonzero()[0].searchsorted(counts.cumsum())
    remaining: NDArray[np.intp] = counts - dropped_so_far
    remaining[1:] += dropped_so_far[:-1]
    return remaining


def sorted_unique[T: np.integer](parts: Sequence[NDArray[T]]) -> NDArray[T]:
    """Return the distinct values of arrays in ascending order, with less time and memory than ``np.unique`` takes."""
    values = np.concatenate(parts)
    values.sort()
    return values[run_starts(values)]
