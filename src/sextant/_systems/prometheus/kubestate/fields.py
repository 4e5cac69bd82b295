"""Helpers that turn fields of a Kubernetes object into samples.

Fields are named by dotted paths, such as ``status.readyReplicas``.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.quantity import Quantity


class Point(NamedTuple):
    """One kube-state-metrics sample of an object.

    ``name`` is the metric name without the ``kube_<kind>_`` prefix. ``labels`` are added to the labels that identify
    the object.
    """

    name: str
    value: float = 1
    labels: Mapping[str, str] = {}


def at(obj: JSONObject, path: str, default: Any = None) -> Any:
    found: Any = obj
    for key in path.split("."):
        found = found.get(key)
        if found is None:
            return default
    return found


def texts(obj: JSONObject, **paths: str) -> dict[str, str]:
    """Return labels whose values are read from the object. Each keyword maps a label name to a field path."""
    found = {label: at(obj, path, "") for label, path in paths.items()}
    return {label: str(value).lower() if isinstance(value, bool) else str(value) for label, value in found.items()}


def counts(obj: JSONObject, **paths: str) -> Iterator[Point]:
    """Yield a sample for each numeric or boolean field. Each keyword maps a metric name to a field path.

    A missing field counts as 0, since the Kubernetes API omits zeros.
    """
    return (Point(name, at(obj, path, 0)) for name, path in paths.items())


def optional(obj: JSONObject, **paths: str) -> Iterator[Point]:
    """Yield a sample for each numeric or quantity field that is set.

    Each keyword maps a metric name to a field path.
    """
    return (Point(name, amount(value)) for name, path in paths.items() if (value := at(obj, path)) is not None)


def times(obj: JSONObject, **paths: str) -> Iterator[Point]:
    """Yield a sample in Unix seconds for each timestamp field that is set.

    Each keyword maps a metric name to a field path.
    """
    for name, path in paths.items():
        if text := at(obj, path):
            yield Point(name, datetime.fromisoformat(text).timestamp())


def one_of(name: str, label: str, current: str, choices: str) -> Iterator[Point]:
    """Yield a state set: one sample per state, with the value 1 for ``current`` and 0 for the others.

    ``choices`` lists the states, separated by spaces. Each sample has its state in the label ``label``.
    """
    return (Point(name, choice == current, {label: choice}) for choice in choices.split())


def truth(name: str, label: str, condition: JSONObject) -> Iterator[Point]:
    return one_of(name, label, condition.get("status", "").lower(), "true false unknown")


def conditions(obj: JSONObject, **more: str) -> Iterator[Point]:
    for condition in at(obj, "status.conditions", ()):
        yield from labelled(truth("status_condition", "status", condition), texts(condition, condition="type", **more))


def labelled(points: Iterable[Point], labels: Mapping[str, str]) -> Iterator[Point]:
    return (point._replace(labels={**labels, **point.labels}) for point in points)


def owners(obj: JSONObject) -> Iterator[Point]:
    """Yield an ``owner`` sample for each owner reference, or one with empty labels if the object has no owner."""
    for owner in [{"controller": False, **reference} for reference in at(obj, "metadata.ownerReferences", ())] or [{}]:
        yield Point("owner", 1, texts(owner, owner_kind="kind", owner_name="name", owner_is_controller="controller"))


def amount(quantity: object) -> float:
    return Quantity.parse(quantity).as_float()


def resources(name: str, amounts: JSONObject) -> Iterator[Point]:
    for resource, quantity in amounts.items():
        is_size = resource in ("memory", "storage", "ephemeral-storage") or resource.startswith("hugepages-")
        unit = "core" if resource == "cpu" else "byte" if is_size else "integer"
        yield Point(name, amount(quantity), {"resource": re.sub(r"\W", "_", resource), "unit": unit})
