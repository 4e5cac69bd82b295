"""The transforms of ``metrics_transform``: they select metrics, and update, copy, combine or regroup them.

A transform removes a metric by taking its points away. Empty metrics are dropped after the last transform.
"""

import logging
from typing import Any, cast, final

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.datapoints.aggregation import aggregate
from sextant._systems.collector.datapoints.metric import PACE, SUMMARY, Metric, metric_of
from sextant._systems.collector.datapoints.operations import ON_WHOLE_METRIC, Operation
from sextant._systems.collector.datapoints.points import Point
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.pdata.wire_reader import key_of
from sextant._systems.collector.wireplan.attributes import Attributes
from sextant._systems.collector.wireplan.nodes import Cursor, Matcher, Memo
from sextant._systems.collector.wireplan.steps import Step
from sextant._systems.collector.wireplan.views import METRIC_NAME, PayloadView, View


def _matcher(config: Any, wanted: str) -> Matcher:
    return Matcher(Regex(wanted).search if config.match_type == "regexp" else wanted.__eq__)


@final
class Rule:
    """An entry of ``transforms``."""

    def __init__(self, config: Any, version: str, logger: logging.Logger) -> None:
        self._config = config
        self._action: str = config.action
        self._logger = logger
        self._regex = Regex(config.include) if config.match_type == "regexp" else None
        self._names = _matcher(config, config.include)
        self._labels = [(key_of(key), _matcher(config, text)) for key, text in config.experimental_match_labels.items()]
        self._operations = [Operation(operation, version) for operation in config.operations]
        self._new_names = Memo(self._new_name)
        self._submatches = Memo(self._find_submatches)

    def renamed(self, name: str) -> str | None:
        """Return a metric's name after this transform, or None if the transform needs its data points."""
        if not self._names.matches(name):
            return name
        return None if self._action != "update" or self._labels or self._operations else self._new_name(name)

    def apply(self, metrics: list[Metric], cursor: Cursor, request: View) -> None:
        """Apply the transform to metrics of the cursor's scope. A new resource is appended to ``request``."""
        selected = [metric for metric in metrics if self._names.matches(metric.name) and self._matching(metric)]
        if not selected:
            return
        if self._action == "update":
            for metric in selected:
                self._transform(metric)
            return
        parts = [self._matching_part(metric) for metric in selected]
        if self._action == "insert":
            metrics.extend([self._transform(part) for part in parts])
            return
        if self._action == "group":
            self._group(parts, cursor, request)
        elif self._combine(parts):
            metrics.append(self._transform(parts[0]))
        else:
            return
        for metric in selected:
            metric.set_points([])

    def _new_name(self, name: str) -> str:
        template: str = self._config.new_name
        expanded = None if self._regex is None else self._regex.expand(name, template)
        return expanded or template or name

    def _matches(self, point: Point) -> bool:
        PACE.step()
        return all(values.matches(point.label(key) or "") for key, values in self._labels)

    def _matching(self, metric: Metric) -> list[Point]:
        return [point for point in metric.points() if self._matches(point)] if self._labels else metric.points()

    def _matching_part(self, metric: Metric) -> Metric:
        part = metric.without_points()
        part.set_points([point.copy() for point in self._matching(metric)])
        return part

    def _transform(self, metric: Metric) -> Metric:
        is_whole = self._action != "update" or len(self._matching(metric)) == len(metric.points())
        if is_whole:
            metric.name = cast("str", self._new_names.call(metric.name))
        for operation in self._operations:
            if is_whole or operation.action not in ON_WHOLE_METRIC:
                try:
                    operation.apply(metric, metric.points() if is_whole else self._matching(metric))
                except EvalError as error:
                    self._logger.warning("%s of %s: %s", operation.action, metric.name, error)
        return metric

    def _group(self, parts: list[Metric], cursor: Cursor, request: View) -> None:
        resource = request.add_child(cursor.resource_group.frame())
        for name, value in self._config.group_resource_labels.items():
            resource.head().attributes().entry(key_of(name)).set(value)
        scope = resource.add_child(cursor.scope_group.frame())
        for part in parts:
            scope.add_child(part.encoded())

    def _combine(self, parts: list[Metric]) -> bool:
        """Give the first part the points of all, labelled with the groups of ``include``; False if they differ."""
        combined = parts[0]
        if combined.kind == SUMMARY or len({_shape(part) for part in parts}) > 1:
            names = ", ".join([part.name for part in parts])
            self._logger.warning("cannot combine %s: they are summaries, or differ in type, unit or labels", names)
            return False
        for part in parts:
            for name, value in cast("dict[str, str]", self._submatches.call(part.name)).items():
                for point in part.points():
                    PACE.step()
                    point.set_label(key_of(name), value)
        combined.name = self._config.new_name
        combined.set_points([point for part in parts for point in part.points()])
        try:
            aggregate(combined, self._config.aggregation_type or "sum")
        except (EvalError, ValueError, OverflowError) as error:
            self._logger.warning("cannot combine into %s: %s", combined.name, error)
            return False
        return True

    def _find_submatches(self, name: str) -> dict[str, str]:
        labels: dict[str, str] = {}
        if self._regex is None:
            return labels
        for number, group in enumerate(self._regex.group_names, 1):
            value = self._regex.expand(name, f"${{{number}}}")
            if value:
                cases = {"": value, "lower": value.lower(), "upper": value.upper()}
                labels[group or f"${number}"] = cases[self._config.submatch_case]
        return labels


def _shape(metric: Metric) -> object:
    """Return what metrics must have in common to be combined."""
    keys: set[str] = set()
    for point in metric.points():
        PACE.step()
        labels = point.labels()
        for index in range(labels.count()):
            keys.add(labels.key_at(index).text)
    return metric.kind, metric.unit, metric.temporality, metric.is_monotonic, frozenset(keys)


@final
class Transforms(Step):
    """Applies the ``rules`` to each scope. The points of a metric that they at most rename are not read."""

    def __init__(self, rules: list[Rule]) -> None:
        self._rules = rules
        self._names = Memo(self._renamed)

    def _renamed(self, name: str) -> str | None:
        for rule in self._rules:
            new_name = rule.renamed(name)
            if new_name is None:
                return None
            name = new_name
        return name

    def run(self, payload: PayloadView, cursor: Cursor, caches: dict[int, Attributes]) -> None:  # noqa: ARG002
        for request in payload.requests:
            for resource in list(request.children()):
                cursor.resource_group = resource
                for scope in resource.children():
                    cursor.scope_group = scope
                    self._transform_scope(cursor, request)
                resource.keep_children([scope for scope in resource.children() if scope.children()])
            request.keep_children([resource for resource in request.children() if resource.children()])
        payload.requests = [request for request in payload.requests if request.children()]

    def _transform_scope(self, cursor: Cursor, request: View) -> None:
        scope = cursor.scope_group
        views = [view for view in scope.children() if not self._rename(view)]
        if views:
            metrics = [metric_of(view) for view in views]
            for rule in self._rules:
                rule.apply(metrics, cursor, request)
            for index, metric in enumerate(metrics):
                if index < len(views):
                    views[index].set_encoded(metric.encoded())
                else:
                    scope.add_child(metric.encoded())
        scope.keep_children([view for view in scope.children() if view.point_count()])

    def _rename(self, view: View) -> bool:
        """Give a metric its final name, or return False if more than that may change."""
        PACE.step()
        name = view.settled().text(METRIC_NAME)
        new_name = self._names.call(name)
        if not isinstance(new_name, str):
            return False
        if new_name != name:
            view.set_text(METRIC_NAME, new_name)
        return True
