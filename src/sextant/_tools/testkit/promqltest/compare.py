"""Compares query results with the expected values."""

import math
from collections.abc import Mapping

import numpy as np

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.samples import is_stale
from sextant._systems.prometheus.promql import Result, ValueType
from sextant._systems.prometheus.promql.evaluation.vector_matching import labels_text
from sextant._systems.prometheus.promql.series_notation import Value, describe_values
from sextant._tools.testkit.promqltest.script import Evaluation

TOLERANCE = 1e-6
"""The relative tolerance for comparing floats."""
_SMALLEST = 2.2250738585072014e-308


def is_close(left: float, right: float) -> bool:
    """Whether two floats are equal within the tolerance. NaNs are equal, but a stale marker equals only another one."""
    if math.isnan(left) or math.isnan(right):
        return math.isnan(left) and math.isnan(right) and _is_stale(left) == _is_stale(right)
    if left == right:
        return True
    total, difference = abs(left) + abs(right), abs(left - right)
    if left == 0 or right == 0 or total < _SMALLEST:
        return difference < TOLERANCE * _SMALLEST
    return difference / min(total, 1.7976931348623157e308) < TOLERANCE


def _is_stale(value: float) -> bool:
    return bool(is_stale(np.array([value]))[0])


def is_same_histogram(expected: Value, found: Histogram) -> bool:
    histogram = expected.sample
    if not isinstance(histogram, Histogram):
        return False
    numbers = [(h.count, h.sum, h.zero_count) for h in (histogram, found)]
    return (
        (histogram.schema, histogram.zero_threshold) == (found.schema, found.zero_threshold)
        and histogram.custom_values == found.custom_values
        and all(map(is_close, *numbers, strict=False))
        and _is_same_side(histogram.positive, found.positive)
        and _is_same_side(histogram.negative, found.negative)
        and (not expected.has_hint or histogram.reset_hint is found.reset_hint)
    )


def _is_same_side(expected: Mapping[int, float], found: Mapping[int, float]) -> bool:
    expected, found = ({index: count for index, count in side.items() if count} for side in (expected, found))
    return expected.keys() == found.keys() and all(is_close(count, found[index]) for index, count in expected.items())


def difference(evaluation: Evaluation, result: Result) -> str | None:
    """Describe how a query ``result`` differs from what the ``eval`` command expects; None if it matches."""
    if result.type is ValueType.STRING:
        expected = evaluation.text or ""
        return None if result.text == expected else f"expected string {expected!r} but got {result.text!r}"
    if result.type is ValueType.SCALAR:
        return _scalar_difference(evaluation, float(result.values[0, 0]))
    if evaluation.scalar is not None:
        return f"expected scalar result, but got {result.type} {_shown(result)}"
    if result.type is ValueType.MATRIX:
        return _matrix_difference(evaluation, result)
    return vector_difference(evaluation, result, 0)


def _scalar_difference(evaluation: Evaluation, found: float) -> str | None:
    if evaluation.scalar is None:
        return f"expected vector or matrix result, but got scalar {found}"
    return None if is_close(evaluation.scalar, found) else f"expected scalar {evaluation.scalar} but got {found}"


def at_column(result: Result, row: int, column: int) -> float | Histogram | None:
    if not result.present[row, column]:
        return None
    return result.histograms.get(row, {}).get(column, float(result.values[row, column]))


def _shown(result: Result) -> str:
    rows = []
    for row, labels in enumerate(result.labels):
        values = " ".join(describe_values(at_column(result, row, column)) for column in range(len(result.times)))
        rows.append(f"{labels_text(labels)} {values}")
    return "; ".join(rows) or "nothing"


def vector_difference(evaluation: Evaluation, result: Result, column: int) -> str | None:
    """Describe how one time step of a query ``result`` differs from what an instant ``eval`` command expects.

    ``column`` is the index of that step. Returns None if it matches.
    """
    if evaluation.scalar is not None:
        return _scalar_difference(evaluation, float(result.values[0, column]))
    found = {
        labels: value
        for row, labels in enumerate(result.labels)
        if (value := at_column(result, row, column)) is not None
    }
    for labels, value in found.items():
        if labels not in evaluation.series:
            return f"unexpected metric {labels_text(labels)} in result, has value {describe_values(value)}"
        if problem := _sample_difference(labels, evaluation.series[labels][0], value):
            return problem
    if missing := [labels for labels in evaluation.series if labels not in found]:
        return f"expected metric {labels_text(missing[0])} not found"
    if evaluation.is_ordered and list(found) != list(evaluation.series):
        return f"expected another order, got {', '.join(map(labels_text, found))}"
    return None


def _sample_difference(labels: Labels, expected: Value, found: float | Histogram) -> str | None:
    if isinstance(found, Histogram):
        is_same = is_same_histogram(expected, found)
    else:
        is_same = isinstance(expected.sample, float) and is_close(expected.sample, found)
    if is_same:
        return None
    return f"expected {describe_values(expected.sample)} for {labels_text(labels)} but got {describe_values(found)}"


def _matrix_difference(evaluation: Evaluation, result: Result) -> str | None:
    if evaluation.is_ordered:
        return "expected ordered result, but query returned a matrix"
    if list(result.labels) != sorted(result.labels):
        return "matrix results should always be sorted by labels"
    start, end, step = evaluation.matrix or (evaluation.start, evaluation.end, evaluation.step)
    columns = {time: column for column, time in enumerate(result.times.tolist())}
    for row, labels in enumerate(result.labels):
        if labels not in evaluation.series:
            return f"unexpected metric {labels_text(labels)} in result, has {_shown(result)}"
        expected = evaluation.series[labels]
        if start + (len(expected) - 1) * step > end:
            return f"expected {len(expected)} points for {labels_text(labels)}, but there cannot be as many"
        wanted = {start + place * step: value for place, value in enumerate(expected) if value.sample is not None}
        found = {time: at_column(result, row, column) for time, column in columns.items()}
        if {time for time, value in found.items() if value is not None} != wanted.keys():
            return f"expected samples of {labels_text(labels)} at {list(wanted)}, got {_shown(result)}"
        for time, value in wanted.items():
            sample = found[time]
            if sample is not None and (problem := _sample_difference(labels, value, sample)):
                return f"{problem} at {time} ms"
    if missing := [labels for labels in evaluation.series if labels not in set(result.labels)]:
        return f"expected metric {labels_text(missing[0])} not found"
    return None
