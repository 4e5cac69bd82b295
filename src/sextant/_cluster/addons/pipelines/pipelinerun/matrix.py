"""Expansion of a pipeline task's ``matrix`` into parameter combinations."""

import math

from sextant._cluster.addons.pipelines.model.params import values_of
from sextant._cluster.addons.pipelines.model.runs import RunError
from sextant._cluster.addons.pipelines.model.variables import Value
from sextant._shared.foundation.formats.jsonio import JSONObject

MAX_COMBINATIONS = 256


def combinations(matrix: JSONObject) -> list[dict[str, Value]]:
    """Expand a Tekton matrix into parameter combinations, with the first parameter varying fastest.

    No matrix gives one combination, and an empty array gives none. An ``include`` entry extends each combination that
    it matches. If it shares no value with any, it is added as a new combination.
    """
    axes, included = (
        values_of(matrix.get("params")),
        [values_of(entry.get("params")) for entry in matrix.get("include", ())],
    )
    if wrong := [name for name, values in axes.items() if not isinstance(values, list)]:
        raise RunError(f"matrix param {wrong[0]!r} is not an array", "InvalidMatrixParameterTypes")
    if (count := math.prod(map(len, axes.values())) if axes else len(included)) > MAX_COMBINATIONS:
        raise RunError(f"the matrix has {count} combinations, the limit is {MAX_COMBINATIONS}")
    if not axes:
        return included or [{}]
    if not count:
        return []
    found: list[dict[str, Value]] = [{}]
    for name, values in axes.items():
        found = [combination | {name: value} for value in values for combination in found]
    for extra in included:
        for combination in found:
            if all(combination.get(name, value) == value for name, value in extra.items()):
                combination.update(extra)
    for extra in filter(None, included):
        if not any(combination.get(name) == value for combination in found for name, value in extra.items()):
            found.append(extra)
    return found
