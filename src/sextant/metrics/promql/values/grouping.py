"""Grouping of series by labels, for aggregation and vector matching."""

from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

import numpy as np

from sextant.metrics.promql.values.frames import RESERVED, Ints
from sextant.prometheus.model.labels import Labels

Key: TypeAlias = Callable[[Labels], Labels]


def keeping(names: Iterable[str]) -> Key:
    """Return a grouping key function that keeps only these labels, as for ``by`` and ``on``."""
    kept = frozenset(names)
    if not kept:
        return lambda _: ()
    if len(kept) == 1:
        (only,) = kept
        return lambda labels: next(((pair,) for pair in labels if pair[0] == only), ())
    return lambda labels: tuple([pair for pair in labels if pair[0] in kept])


def dropping(names: Iterable[str]) -> Key:
    """Return a grouping key function that drops these labels and the reserved ones, as for ``without``."""
    gone = RESERVED | frozenset(names)
    return lambda labels: tuple([pair for pair in labels if pair[0] not in gone])


def grouped(
    all_labels: Sequence[Labels], key: Key, known: dict[Labels, int] | None = None
) -> tuple[Ints, list[Labels]]:
    """Group series by ``key``. Return each series' group index, and the groups' labels in order of first appearance.

    ``known`` maps group labels to indexes and is updated in place, so that several calls can share one numbering.
    """
    groups: dict[Labels, int] = {} if known is None else known
    ids = [groups.setdefault(key(labels), len(groups)) for labels in all_labels]
    return np.array(ids, np.int64), list(groups)
