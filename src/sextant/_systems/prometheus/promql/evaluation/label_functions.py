"""PromQL's label functions, such as ``label_replace``, ``label_join`` and ``sort_by_label``."""

import re
from bisect import bisect_left
from functools import cache, cmp_to_key
from typing import Any, Final

import numpy as np

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.promlib.model.labels import NAME, Labels, Matcher, MatchOp, labels_of
from sextant._systems.prometheus.model.label_sets import as_dicts
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.syntax.text import is_label_name
from sextant._systems.prometheus.promql.values.frames import Frame, merged
from sextant._systems.prometheus.promql.values.grouping import RESERVED
from sextant._systems.prometheus.promql.values.label_cache import per_series, stop_caching

_NUMBER: Final = re.compile(r"([0-9]{1,4000})")  # int() refuses much longer ones
_MAX_CACHED_VALUE: Final = 256
"""The length of the longest new label value that the label cache keeps, as it does not weigh them."""


def replaced(frame: Frame, target: str, replacement: str, source: str, pattern: str) -> Frame:
    """Evaluate ``label_replace``: set the label ``target`` to ``replacement`` if label ``source`` matches ``pattern``.

    Raises:
        QueryError: the regular expression or label name is invalid, or the result has duplicate label sets.

    """
    try:
        regex = Regex(pattern, dot_takes_newline=True)
    except PatternError as error:
        raise QueryError(f"invalid regular expression in label_replace(): {pattern}") from error
    if not is_label_name(target):
        raise QueryError(f"invalid destination label name in label_replace(): {target}")
    if not frame.labels:
        return frame
    labels, drops = _replaced_labels(frame.labels, target, replacement, source, pattern), frame.drops_name
    if target == NAME and drops is not None and drops.any():
        drops = drops & np.array([not regex.fullmatch(_value(old, source)) for old in frame.labels])
    return merged(Frame(labels, frame.values, frame.present, frame.histograms, drops))


@per_series
def _replaced_labels(series: list[Labels], target: str, replacement: str, source: str, pattern: str) -> list[Labels]:
    regex = Regex(pattern, dot_takes_newline=True)
    values = [_value(labels, source) for labels in series]
    expansions = {value: regex.expand(value, replacement) for value in set(values)}
    return [
        labels if (expansion := expansions[value]) is None else _with_label(labels, target, expansion)
        for labels, value in zip(series, values, strict=True)
    ]


def _value(labels: Labels, name: str) -> str:
    for label, value in labels:
        if label == name:
            return value
    return ""


def _with_label(labels: Labels, name: str, value: str) -> Labels:
    """Set a label, or remove it if ``value`` is empty."""
    if len(value) > _MAX_CACHED_VALUE:
        stop_caching()
    start = bisect_left(labels, (name, ""))
    end = start + (start < len(labels) and labels[start][0] == name)
    return (*labels[:start], (name, value), *labels[end:]) if value else labels[:start] + labels[end:]


def joined(frame: Frame, target: str, separator: str, sources: list[str]) -> Frame:
    """Evaluate ``label_join``: set the label ``target`` to the values of ``sources``, joined by ``separator``.

    Raises:
        QueryError: a label name is invalid, or the result has duplicate label sets.

    """
    invalid_name = next((source for source in sources if not is_label_name(source)), None)
    if invalid_name is not None:
        raise QueryError(f"invalid source label name in label_join(): {invalid_name}")
    if not is_label_name(target):
        raise QueryError(f"invalid destination label name in label_join(): {target}")
    labels = _joined_labels(frame.labels, target, separator, tuple(sources))
    drops = None if target == NAME else frame.drops_name
    return merged(Frame(labels, frame.values, frame.present, frame.histograms, drops))


@per_series
def _joined_labels(series: list[Labels], target: str, separator: str, sources: tuple[str, ...]) -> list[Labels]:
    return [_with_label(old, target, separator.join([_value(old, source) for source in sources])) for old in series]


def sorted_by_labels(frame: Frame, names: list[str], *, is_descending: bool) -> Frame:
    """Evaluate ``sort_by_label``: sort series by the given labels in natural order (``a2`` before ``a10``).

    Ties are broken by the full label set.
    """
    natural_key = cache(_natural_key)
    values = [[labels.get(name, "") for name in names] for labels in as_dicts(frame.labels)]

    def compare(left: int, right: int) -> int:
        for one, other in zip(values[left], values[right], strict=False):
            if one != other:
                return -1 if one and other and natural_key(one) <= natural_key(other) else 1
        return -1 if frame.labels[left] < frame.labels[right] else 1

    order = sorted(range(len(frame.labels)), key=cmp_to_key(compare), reverse=is_descending)
    return frame.rows(np.array(order, dtype=np.int64))


def _natural_key(text: str) -> list[Any]:
    """Return a value's texts and numbers in turn. A number at its start compares with texts as a digit does."""
    parts: list[Any] = _NUMBER.split(text)
    parts[1::2] = map(int, parts[1::2])
    parts[0] = parts[0] or "0"
    return parts


def labels_of_matchers(matchers: tuple[Matcher, ...]) -> Labels:
    """Return the labels of an ``absent`` result: those that the selector fixes with a single equality matcher."""
    values: dict[str, str] = {}
    seen: set[str] = set()
    for matcher in matchers:
        if matcher.name in RESERVED:
            continue
        is_first = matcher.op is MatchOp.EQUAL and matcher.name not in seen
        values[matcher.name] = matcher.value if is_first else ""
        if is_first:
            seen.add(matcher.name)
    return labels_of(values)
