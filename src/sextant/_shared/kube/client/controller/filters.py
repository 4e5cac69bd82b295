"""Filters that select the objects of a kind by their labels, annotations or content."""

from collections.abc import Callable, Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import Requirement, Selector, parse_selector

type Filter = Callable[[JSONObject], object]
type Criteria = str | Mapping[str, str | bool]
"""A label selector, or a mapping from keys to their value, to True for any value, or to False for none."""

_OPERATORS = {
    "=": "In",
    "==": "In",
    "in": "In",
    "!=": "NotIn",
    "notin": "NotIn",
    "exists": "Exists",
    "!": "DoesNotExist",
}


def object_filter(labels: Criteria, annotations: Criteria, where: Filter | None) -> Filter:
    """Return a filter that accepts the objects that meet all of the criteria."""
    by_labels, by_annotations = _selector(labels), _selector(annotations)
    if where is not None and not callable(where):
        raise TypeError(f"where must be a function of the object: got {where!r}")
    return lambda obj: (
        by_labels.matches(meta.labels(obj))
        and by_annotations.matches(meta.annotations(obj))
        and (where is None or where(obj))
    )


def label_selector(labels: Criteria) -> JSONObject:
    """Return the criteria as a ``LabelSelector``, without the comparisons (``<``, ``>``) that it cannot express."""
    expressions = [
        {"key": key, "operator": _OPERATORS[operator], **({"values": list(values)} if values else {})}
        for key, operator, values in _selector(labels).requirements
        if operator in _OPERATORS
    ]
    return {"matchExpressions": expressions} if expressions else {}


def _selector(criteria: Criteria) -> Selector:
    if isinstance(criteria, str):
        return parse_selector(criteria)
    return Selector(tuple(_requirement(key, value) for key, value in criteria.items()))


def _requirement(key: str, value: object) -> Requirement:
    if isinstance(value, bool):
        return Requirement(key, "exists" if value else "!")
    if not isinstance(value, str):
        raise TypeError(
            f"the filter for {key!r} must be a string, True or False: got {value!r}; where= takes functions"
        )
    return Requirement(key, "=", (value,))
