"""The native histograms of a frame, kept in columnar form until single ones are needed."""

from collections.abc import Sequence
from itertools import accumulate
from typing import Any

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.model.histogram_cells import HistogramCells
from sextant._systems.prometheus.model.histogram_table import HistogramTable

type Cells = NDArray[Any] | HistogramCells
"""An array of histograms: columnar, or of ``Histogram`` objects and None."""


def as_objects(cells: Cells) -> NDArray[Any]:
    return cells.objects() if isinstance(cells, HistogramCells) else cells


def as_columns(cells: Cells) -> HistogramCells:
    if isinstance(cells, HistogramCells):
        return cells
    vector = HistogramCells.of(cells.ravel().tolist())
    return HistogramCells(vector.index.reshape(cells.shape), vector.tables)


def has_histogram(cells: Cells) -> NDArray[np.bool_]:
    """Return a mask of the cells that hold a histogram."""
    found: NDArray[np.bool_] = cells.index >= 0 if isinstance(cells, HistogramCells) else cells != None  # noqa: E711
    return found


def concatenated_cells(parts: Sequence[Cells | None], shapes: Sequence[tuple[int, ...]]) -> Cells | None:
    """Concatenate arrays of histograms that have the given shapes. None stands for an array without histograms."""
    if all(part is None for part in parts):
        return None
    filled = [part for part, shape in zip(parts, shapes, strict=True) if shape[0]]
    objects = [part for part in filled if isinstance(part, np.ndarray)]
    if objects and len(objects) == len(filled):  # beside other series, objects would slow those too
        return np.concatenate(objects)
    tables: list[HistogramTable] = []
    offsets: dict[int, int] = {}  # parts that were cut from one array have the same tables
    ends = list(accumulate(shape[0] for shape in shapes))
    index, total = np.full((ends[-1], *shapes[0][1:]), -1), 0
    for part, end in [(as_columns(part), end) for part, end in zip(parts, ends, strict=True) if part is not None]:
        if id(part.tables) not in offsets:
            offsets[id(part.tables)] = total
            tables += part.tables
            total += sum(map(len, part.tables))
        np.add(part.index, offsets[id(part.tables)], out=index[end - len(part) : end], where=part.index >= 0)
    return HistogramCells(index, tuple(tables))


def scattered_cells(cells: Cells | None, places: NDArray[np.intp], shape: tuple[int, int]) -> Cells | None:
    """Return a matrix of ``shape`` that has the histograms ``cells`` at the flat indexes ``places``, and no others."""
    if cells is None:
        return None
    if isinstance(cells, HistogramCells):
        index = np.full(shape, -1)
        index.reshape(-1)[places] = cells.index
        return HistogramCells(index, cells.tables)
    found = np.full(shape, None, dtype=object)
    found.reshape(-1)[places] = cells
    return found
