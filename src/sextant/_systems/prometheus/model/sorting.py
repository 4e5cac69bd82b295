"""Sorts many series in short steps.

One call of ``sorted`` keeps the interpreter's lock until it returns, so it stalls the event loop even from a thread.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Final

from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.label_keys import KEY_SEPARATOR, sort_key

_STEP: Final = 128
"""The number of strings in an average step."""
_GOLDEN_RATIO: Final = 0.6180339887498949
"""Its multiples pick the pivots. A fixed stride could meet the same series of every target."""


def sorted_steps(texts: Collection[str]) -> Iterator[list[str]]:
    """Yield distinct strings in order, a few at a time. This is a sample sort, whose first steps yield none."""
    if len(texts) <= 16 * _STEP:
        yield sorted(texts)
        return
    unsorted = list(texts)
    pivots: list[str] = []
    sample = [unsorted[int(number * _GOLDEN_RATIO % 1 * len(texts))] for number in range(len(texts) // _STEP)]
    for step in sorted_steps(sample):
        pivots += step
        yield []
    buckets: list[list[str]] = [[] for _ in range(len(pivots) + 1)]
    while unsorted:
        for text in unsorted[-_STEP:]:
            buckets[bisect_left(pivots, text)].append(text)
        del unsorted[-_STEP:]
        yield []
    for bucket in buckets:
        yield sorted(bucket)
        bucket.clear()


def sorted_texts(texts: Collection[str], limit: int = 0) -> list[str]:
    """Return the first ``limit`` of some distinct strings, or all for 0."""
    return list(islice(chain.from_iterable(sorted_steps(texts)), min(limit, len(texts)) or None))


def sorted_series(label_sets: Iterable[Labels], limit: int = 0) -> list[Labels]:
    """Return the first ``limit`` distinct label sets, or all for 0."""
    by_key = {sort_key(labels): labels for labels in label_sets}
    found: list[Labels] = []
    for keys in sorted_steps(by_key):
        found += map(by_key.pop, keys)
        if 0 < limit <= len(found):
            return found[:limit]
    return found


def label_order(series: Sequence[Labels]) -> list[int]:
    """Return the indexes of label sets in the order of a stable sort."""
    if len(series) <= 8 * _STEP:
        return sorted(range(len(series)), key=series.__getitem__)
    # Two separators sort before any further label.
    indexes = {f"{sort_key(labels)}{KEY_SEPARATOR * 2}{index:010}": index for index, labels in enumerate(series)}
    return [indexes.pop(key) for keys in sorted_steps(indexes) for key in keys]
