"""PromQL's label functions, such as ``label_replace``, ``label_join`` and ``sort_by_label``."""

import re
from functools import cmp_to_key
from typing import Final

import numpy as np

from sextant.foundation.regex import PatternError, Regex
from sextant.metrics.promql.syntax.errors import QueryError
from sextant.metrics.promql.syntax.text import is_label_name
from sextant.metrics.promql.values.frames import RESERVED, Frame, drops_of, merged
from sextant.prometheus.model.labels import NAME, Labels, Matcher, MatchOp, labels_of

_CHUNK: Final = re.compile(r"[0-9]+|[^0-9]+")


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
    expansions: dict[str, str | None] = {}
    labels: list[Labels] = []
    drops = drops_of(frame).copy()
    for row, old in enumerate(frame.labels):
        value = next((value for name, value in old if name == source), "")
        if value not in expansions:
            expansions[value] = regex.expand(value, replacement)
        expansion = expansions[value]
        labels.append(old if expansion is None else labels_of({**dict(old), target: expansion}))
        if expansion is not None and target == NAME:
            drops[row] = False
    return merged(Frame(labels, frame.values, frame.present, frame.histograms, drops))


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
    labels: list[Labels] = []
    for old in frame.labels:
        values = dict(old)
        values[target] = separator.join(values.get(source, "") for source in sources)
        labels.append(labels_of(values))
    drops = np.zeros(len(labels), dtype=np.bool_) if target == NAME else drops_of(frame)
    return merged(Frame(labels, frame.values, frame.present, frame.histograms, drops))


def sorted_by_labels(frame: Frame, names: list[str], *, is_descending: bool) -> Frame:
    """Evaluate ``sort_by_label``: sort series by the given labels in natural order (``a2`` before ``a10``).

    Ties are broken by the full label set.
    """

    def compare(left: int, right: int) -> int:
        left_labels, right_labels = dict(frame.labels[left]), dict(frame.labels[right])
        for name in names:
            values = left_labels.get(name, ""), right_labels.get(name, "")
            if values[0] != values[1]:
                return -1 if is_before(*values) else 1
        return -1 if frame.labels[left] < frame.labels[right] else 1

    order = sorted(range(len(frame.labels)), key=cmp_to_key(compare), reverse=is_descending)
    return frame.rows(np.array(order, dtype=np.int64))


def is_before(left: str, right: str) -> bool:
    """Whether ``left`` precedes ``right`` in natural sort order."""
    left_chunks, right_chunks = _CHUNK.findall(left), _CHUNK.findall(right)
    for left_chunk, right_chunk in zip(left_chunks, right_chunks, strict=False):
        is_number = left_chunk.isdecimal() and right_chunk.isdecimal()
        if is_number and int(left_chunk) != int(right_chunk):
            return int(left_chunk) < int(right_chunk)
        if not is_number and left_chunk != right_chunk:
            return bool(left_chunk < right_chunk)
    return bool(left_chunks) and len(left_chunks) <= len(right_chunks)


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
