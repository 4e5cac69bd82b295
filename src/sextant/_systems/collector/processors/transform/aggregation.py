"""Functions that merge the data points of a metric."""

from typing import Final

from sextant._systems.collector.datapoints import aggregation
from sextant._systems.collector.datapoints.metric import SUMMARY, Metric
from sextant._systems.collector.datapoints.ottl import current_kind, current_metric, replace_metric
from sextant._systems.collector.ottl.context import Context, Expression, Getter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.signature import (
    STRING,
    Environment,
    Functions,
    declare_builder,
    list_of,
    one_of,
    optional,
)

AGGREGATION: Final[Functions] = {}
_FUNCTION: Final = ("function", one_of("aggregation function", *aggregation.FUNCTIONS))


def _mergeable_metric(context: Context, editor: str) -> Metric:
    """Return the current metric. A summary is refused: relabelled, its points would be duplicates."""
    if current_kind(context) == SUMMARY:
        raise EvalError(f"{editor} does not support aggregating Summary metrics")
    return current_metric(context)


@declare_builder(AGGREGATION, "aggregate_on_attributes", _FUNCTION, ("attributes", optional(list_of(STRING)), None))
def build_aggregate_on_attributes(_: Environment, function: Expression, attributes: Expression) -> Getter:
    def run(context: Context) -> None:
        metric, kept = _mergeable_metric(context, "aggregate_on_attributes"), attributes.get(context)
        if kept is not None:
            aggregation.keep_labels(metric, set(kept))
        aggregation.aggregate(metric, function.get(context))
        replace_metric(context, metric)

    return run


@declare_builder(
    AGGREGATION,
    "aggregate_on_attribute_value",
    _FUNCTION,
    ("attribute", STRING),
    ("values", list_of(STRING)),
    ("new_value", STRING),
)
def build_aggregate_on_value(
    _: Environment, function: Expression, attribute: Expression, values: Expression, new_value: Expression
) -> Getter:
    def run(context: Context) -> None:
        metric = _mergeable_metric(context, "aggregate_on_attribute_value")
        aggregation.replace_values(metric, attribute.get(context), set(values.get(context)), new_value.get(context))
        aggregation.aggregate(metric, function.get(context))
        replace_metric(context, metric)

    return run
