"""Cardinality statistics, which help to find labels with too many values."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from sextant._shared.promlib.model.labels import NAME
from sextant._systems.prometheus.tsdb.core.postings import ShapeView
from sextant._systems.prometheus.tsdb.core.symbols import SymbolTable

type Counts = Sequence[tuple[str, int]]
"""Names with counts, in descending order."""


@dataclass(frozen=True, slots=True)
class Cardinality:
    """The cardinality statistics of ``/api/v1/status/tsdb``."""

    series: int
    label_pairs: int
    """The number of distinct name-value pairs."""
    series_by_metric: Counts
    values_by_label: Counts
    bytes_by_label: Counts
    """Total bytes of each label's values, counted once per series."""
    series_by_pair: Counts
    """Series counts by ``name=value`` pair."""


def cardinality(shapes: Iterable[ShapeView], symbols: SymbolTable, limit: int) -> Cardinality:
    """Compute the cardinality statistics of a head or a block. Each top list has up to ``limit`` items.

    ``shapes`` are its index tables, one per set of label names.
    """
    series_count = 0
    by_pair: dict[str, Counter[int]] = {}
    for shape in shapes:
        rows, _ = shape.view()
        series_count += len(rows)
        for column, name in enumerate(shape.names):
            values, counts = np.unique(rows[:, column], return_counts=True)
            by_pair.setdefault(name, Counter()).update(dict(zip(values.tolist(), counts.tolist(), strict=True)))
    bytes_by_label = {
        name: sum(len(symbols.text(value).encode()) * count for value, count in values.items())
        for name, values in by_pair.items()
    }
    pairs: Counter[tuple[str, int]] = Counter()
    for name, value_counts in by_pair.items():
        pairs.update({(name, value): count for value, count in value_counts.most_common(limit)})
    metrics = by_pair.get(NAME, Counter()).most_common(limit)
    return Cardinality(
        series_count,
        sum(map(len, by_pair.values())),
        [(symbols.text(value), count) for value, count in metrics],
        _largest({name: len(values) for name, values in by_pair.items()}, limit),
        _largest(bytes_by_label, limit),
        [(f"{name}={symbols.text(value)}", count) for (name, value), count in pairs.most_common(limit)],
    )


def _largest(counts: Mapping[str, int], limit: int) -> Counts:
    return Counter(counts).most_common(limit)
