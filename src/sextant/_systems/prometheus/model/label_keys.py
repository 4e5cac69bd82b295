"""The loops over every label of the series that are recorded, indexed or sorted.

The module is meant to be compiled by mypyc, and also runs as it is. ``label_sets`` explains the type of its pairs.
"""

from collections.abc import Iterable
from typing import Any, Final

type _Pair = tuple[str, ...]

KEY_SEPARATOR: Final = "\0\0"
_ESCAPED_NUL: Final = "\0\1"


def recorded(labels: tuple[_Pair, ...], dropped: frozenset[str], added: tuple[_Pair, ...]) -> tuple[Any, ...]:
    """Return ``labels`` without empty values and the names ``dropped``, and with the pairs ``added``."""
    pairs = [pair for pair in labels if pair[1] and pair[0] not in dropped]
    pairs.extend(added)
    pairs.sort()
    return tuple(pairs)


def sort_key(labels: tuple[_Pair, ...]) -> str:
    """Return a string that compares as the label set does, and several times faster."""
    texts = [text for pair in labels for text in pair]
    if "\0" in "".join(texts):
        texts = [text.replace("\0", _ESCAPED_NUL) for text in texts]
    return KEY_SEPARATOR.join(texts)


def by_names(series: Iterable[tuple[_Pair, ...]]) -> dict[tuple[str, ...], tuple[list[int], list[str]]]:
    """Group series by label names, giving their indexes and their concatenated values."""
    groups: dict[tuple[str, ...], tuple[list[int], list[str]]] = {}
    last_names: list[str] | None = None
    indexes: list[int] = []
    values: list[str] = []
    for index, labels in enumerate(series):
        names = [pair[0] for pair in labels]
        if names != last_names:
            indexes, values = groups.setdefault(tuple(names), ([], []))
            last_names = names
        indexes.append(index)
        values.extend([pair[1] for pair in labels])
    return groups
