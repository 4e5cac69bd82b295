"""Expressions about the labels of data points: ``HasLabel("code") and Label("code") == "200"``."""

from collections.abc import Sequence

from sextant._systems.collector.expr.language import compile_condition
from sextant._systems.collector.expr.tokens import ExprError
from sextant._systems.collector.ottl.context import Context
from sextant._systems.collector.ottl.values import Map, get_value, to_text
from sextant._systems.collector.ottl.walk import points_of
from sextant._systems.collector.processors.matching import Predicate

_NAMES = ("MetricName", "MetricType", "HasLabel", "Label")


def label_test(expressions: Sequence[str]) -> Predicate:
    """Compile a predicate that is true if any data point of a metric matches any of the expressions.

    Raises:
        ValueError: an expression is invalid.

    """
    conditions = [compile_condition(text, _NAMES) for text in expressions]

    def matches(context: Context) -> bool:
        metric = context.metric
        for point in points_of(metric):
            labels = {pair.key: to_text(get_value(pair.value)) for pair in Map(point.attributes)}
            names = {
                "MetricName": metric.name,
                "MetricType": metric.WhichOneof("data"),
                "HasLabel": labels.__contains__,
                "Label": lambda key, labels=labels: labels.get(key, ""),
            }
            for condition in conditions:
                try:
                    if condition(names):
                        return True
                except ExprError:
                    continue  # upstream takes an expression that fails as one that does not hold
        return False

    return matches
