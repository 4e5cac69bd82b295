"""Iterates over the OTTL contexts of a decoded message."""

from collections.abc import Callable, Iterator
from typing import Any, Final

from sextant._systems.collector.ottl.context import Context

RESOURCES: Final = {"traces": "resource_spans", "metrics": "resource_metrics", "logs": "resource_logs"}
SCOPES: Final = {"traces": "scope_spans", "metrics": "scope_metrics", "logs": "scope_logs"}
ITEMS: Final = {"traces": "spans", "metrics": "metrics", "logs": "log_records"}
CONTEXTS_OF: Final = {
    "traces": ("resource", "scope", "span", "spanevent"),
    "metrics": ("resource", "scope", "metric", "datapoint", "exemplar"),
    "logs": ("resource", "scope", "log"),
}
"""The contexts of each signal, the outer ones first."""


def resources(signal: str, message: Any) -> Iterator[Context]:
    return (Context(holder) for holder in getattr(message, RESOURCES[signal]))


def scopes(signal: str, message: Any) -> Iterator[Context]:
    name = SCOPES[signal]
    for holder in getattr(message, RESOURCES[signal]):
        for scope in getattr(holder, name):
            yield Context(holder, scope)


def spans(message: Any) -> Iterator[Context]:
    for outer in scopes("traces", message):
        for span in outer.scope_holder.spans:
            context = outer.inner()
            context.span = span
            yield context


def span_events(message: Any) -> Iterator[Context]:
    for outer in spans(message):
        for index, event in enumerate(outer.span.events):
            context = outer.inner()
            context.span, context.event, context.event_index = outer.span, event, index
            yield context


def metrics(message: Any) -> Iterator[Context]:
    """Yield an OTTL context for each metric, including metrics appended during the iteration."""
    for outer in scopes("metrics", message):
        found = outer.scope_holder.metrics
        index = 0
        while index < len(found):
            context = outer.inner()
            context.metrics, context.metric = found, found[index]
            yield context
            index += 1


def points_of(metric: Any) -> Any:
    """Return the data points of a metric of any type, or an empty sequence if the metric has no type."""
    kind = metric.WhichOneof("data")
    return () if kind is None else getattr(metric, kind).data_points


def data_points(message: Any) -> Iterator[Context]:
    for outer in metrics(message):
        for point in points_of(outer.metric):
            context = outer.inner()
            context.metrics, context.metric, context.point = outer.metrics, outer.metric, point
            yield context


def exemplars(message: Any) -> Iterator[Context]:
    for outer in data_points(message):
        for exemplar in getattr(outer.point, "exemplars", ()):
            context = outer.inner()
            context.metrics, context.metric = outer.metrics, outer.metric
            context.point, context.exemplar = outer.point, exemplar
            yield context


def logs(message: Any) -> Iterator[Context]:
    for outer in scopes("logs", message):
        for log in outer.scope_holder.log_records:
            context = outer.inner()
            context.log = log
            yield context


_WALKS: Final[dict[str, Callable[[Any], Iterator[Context]]]] = {
    "span": spans,
    "spanevent": span_events,
    "metric": metrics,
    "datapoint": data_points,
    "exemplar": exemplars,
    "log": logs,
}


def contexts(signal: str, name: str, message: Any) -> Iterator[Context]:
    """Yield an OTTL context for each item of the kind ``name``, such as ``span``, in a message of ``signal``."""
    if name == "resource":
        return resources(signal, message)
    return scopes(signal, message) if name == "scope" else _WALKS[name](message)


def remove_if(items: Any, is_unwanted: Callable[[Any], bool]) -> None:
    """Remove the matching messages from a repeated field in place.

    Adjacent ones are deleted together, and the others are not copied.
    """
    unwanted = [index for index, item in enumerate(items) if is_unwanted(item)]
    while unwanted:
        last = first = unwanted.pop()
        while unwanted and unwanted[-1] == first - 1:
            first = unwanted.pop()
        del items[first : last + 1]
