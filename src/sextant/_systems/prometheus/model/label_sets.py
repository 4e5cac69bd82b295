"""The loops over every label of every series, which are most of what a query's first run adds to its later ones.

The module is meant to be compiled by mypyc, and also runs as it is. mypyc would copy a ``tuple[str, str]`` each time it
reads one, so pairs are typed as tuples of any length. Results then share them with the arguments.
"""

from collections.abc import Iterable
from typing import Any

type _Pair = tuple[str, ...]
type _Labels = tuple[Any, ...]


def filtered(series: Iterable[_Labels], names: frozenset[str], *, keeps: bool) -> list[_Labels]:
    """Keep or drop the labels ``names``. Equal results are one object, which saves memory and comparisons."""
    shared: dict[_Labels, _Labels] = {}
    results: list[_Labels] = []
    last_pairs: list[_Pair] = []
    result: _Labels = ()
    for labels in series:
        pairs = _chosen(labels, names, keeps=keeps)
        if pairs != last_pairs:  # neighbours are often in one group, and comparing is cheaper than hashing
            result, last_pairs = tuple(pairs), pairs
            result = shared.setdefault(result, result)
        results.append(result)
    return results


def _chosen(labels: tuple[_Pair, ...], names: frozenset[str], *, keeps: bool) -> list[_Pair]:
    return [pair for pair in labels if (pair[0] in names) == keeps]


def replaced(labels: tuple[_Pair, ...], dropped: frozenset[str], added: tuple[_Pair, ...]) -> _Labels:
    """Return ``labels`` without the names ``dropped``, which include those of the pairs ``added``, and with these."""
    pairs = _chosen(labels, dropped, keeps=False)
    pairs.extend(added)
    pairs.sort()
    return tuple(pairs)


def as_dicts(series: Iterable[tuple[_Pair, ...]]) -> list[dict[str, str]]:
    return [{pair[0]: pair[1] for pair in labels} for labels in series]


def names_and_types(series: Iterable[tuple[_Pair, ...]]) -> set[tuple[str, str]]:
    """Return the distinct values of the labels ``__name__`` and ``__type__``."""
    found: set[tuple[str, str]] = set()
    for labels in series:
        name = kind = ""
        for pair in labels:
            if pair[0] == "__name__":
                name = pair[1]
            elif pair[0] == "__type__":
                kind = pair[1]
            elif pair[0] > "__type__":
                break
        found.add((name, kind))
    return found
