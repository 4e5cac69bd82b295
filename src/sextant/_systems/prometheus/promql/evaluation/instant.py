"""Element-wise functions of instant vectors."""

import math
from collections.abc import Callable, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.histogram_cells import HistogramCells
from sextant._systems.prometheus.model.histogram_table import COUNT, SUM, HistogramTable
from sextant._systems.prometheus.promql.columns.histogram_quantiles import table_variances
from sextant._systems.prometheus.promql.columns.slices import BATCH_CELLS
from sextant._systems.prometheus.promql.evaluation.operators import greater, lesser
from sextant._systems.prometheus.promql.histograms.quantiles import variance
from sextant._systems.prometheus.promql.values.frames import Floats, Frame, is_full, map_histograms

type _Float1 = Callable[[Floats], Any]
ELEMENTWISE: Final[dict[str, _Float1]] = {
    "abs": np.abs,
    "acos": np.arccos,
    "acosh": np.arccosh,
    "asin": np.arcsin,
    "asinh": np.arcsinh,
    "atan": np.arctan,
    "atanh": np.arctanh,
    "ceil": np.ceil,
    "cos": np.cos,
    "cosh": np.cosh,
    "deg": lambda values: values * (180 / math.pi),
    "exp": np.exp,
    "floor": np.floor,
    "ln": np.log,
    "log10": np.log10,
    "log2": np.log2,
    "rad": lambda values: values * (math.pi / 180),
    "sgn": lambda values: np.where(values < 0, -1.0, np.where(values > 0, 1.0, values)),
    "sin": np.sin,
    "sinh": np.sinh,
    "sqrt": np.sqrt,
    "tan": np.tan,
    "tanh": np.tanh,
}


OF_HISTOGRAMS: Final[dict[str, Callable[[Histogram], float]]] = {
    "histogram_avg": lambda histogram: float(np.divide(histogram.sum, histogram.count)),
    "histogram_count": lambda histogram: histogram.count,
    "histogram_stddev": lambda histogram: _root(variance(histogram)),
    "histogram_stdvar": variance,
    "histogram_sum": lambda histogram: histogram.sum,
}
_OF_TABLES: Final[dict[str, Callable[[HistogramTable], Floats]]] = {
    "histogram_avg": lambda table: table.numbers[:, SUM] / table.numbers[:, COUNT],
    "histogram_count": lambda table: table.numbers[:, COUNT],
    "histogram_stddev": lambda table: np.sqrt(table_variances(table)),
    "histogram_stdvar": table_variances,
    "histogram_sum": lambda table: table.numbers[:, SUM],
}


def _root(value: float) -> float:
    return math.nan if math.isnan(value) or value < 0 else math.sqrt(value)


def of_each_float(frame: Frame, function: _Float1) -> Frame:
    """Apply ``function`` to every float sample of a vector. Histogram samples are dropped."""
    floats = frame.floats_only()
    with np.errstate(all="ignore"):
        values = np.asarray(function(floats.values), dtype=np.float64)
    return Frame(floats.labels, values, floats.present, None, floats.drops_name)


def of_each_histogram(name: str, frame: Frame) -> Frame:
    """Apply a function such as ``histogram_count`` to every native histogram sample. Float samples are dropped."""
    if not isinstance(frame.histograms, HistogramCells):
        return map_histograms(frame, OF_HISTOGRAMS[name])
    values = np.zeros(frame.values.shape)
    for cells, table in frame.histograms.by_table(frame.present, BATCH_CELLS):
        values.reshape(-1)[cells] = _OF_TABLES[name](table)
    return Frame(frame.labels, values, frame.is_histogram, None, frame.drops_name)


def clamped(frame: Frame, lowest: Floats, highest: Floats) -> Frame:
    """Clamp floats between two limits. There is no result where the minimum exceeds the maximum."""
    floats = frame.floats_only()
    values = greater(lowest, lesser(highest, floats.values))
    return Frame(floats.labels, values, floats.present & ~(highest < lowest), None, floats.drops_name)


def rounded(frame: Frame, nearest: Floats) -> Frame:
    """Evaluate ``round``: round floats to the nearest multiple of ``nearest``. Ties are rounded up."""

    def round_up(values: Floats) -> Floats:
        inverse = 1.0 / nearest
        result: Floats = np.floor(values * inverse + 0.5) / inverse
        return result

    return of_each_float(frame, round_up)


def as_scalar(frame: Frame) -> Floats:
    """Evaluate ``scalar``: the value of the single float sample at each step, or NaN if there is not exactly one."""
    present = frame.floats_only().present
    if len(frame.labels) == 1 and is_full(present):
        only: Floats = frame.values[0]
        return only
    only = np.where(present, frame.values, -np.inf).max(axis=0, initial=-np.inf)
    return np.where(present.sum(axis=0) == 1, only, np.nan)


def sorted_by_value(frame: Frame, *, is_descending: bool) -> Frame:
    """Sort an instant vector by value, with NaN last. Histograms are dropped."""
    floats = frame.floats_only()
    values = floats.values[:, 0]
    order = np.lexsort((-values if is_descending else values, np.isnan(values)))
    return floats.rows(order).without_empty_rows()


def absent(frames: Sequence[Frame], count: int) -> NDArray[np.bool_]:
    """Return a mask of the ``count`` query steps at which no series of ``frames`` has a sample, for ``absent``."""
    has_sample = np.zeros(count, dtype=np.bool_)
    for frame in frames:
        has_sample |= frame.present.any(axis=0)
    return ~has_sample
