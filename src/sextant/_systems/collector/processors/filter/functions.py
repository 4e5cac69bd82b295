"""The extra OTTL functions available in the ``filter`` processor's conditions."""

from typing import Final

from sextant._systems.collector.ottl.context import Context, Expression, Getter
from sextant._systems.collector.ottl.functions.standard import CONVERTERS, converters_for
from sextant._systems.collector.ottl.signature import STRING, Environment, Functions, declare_builder
from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.ottl.walk import points_of

_METRICS: Final[Functions] = {}


@declare_builder(_METRICS, "HasAttrKeyOnDatapoint", ("key", STRING))
def build_has_key(_: Environment, key: Expression) -> Getter:
    def run(context: Context) -> bool:
        name = key.get(context)
        return any(Map(point.attributes).find(name) is not None for point in points_of(context.metric))

    return run


@declare_builder(_METRICS, "HasAttrOnDatapoint", ("key", STRING), ("value", STRING))
def build_has_value(_: Environment, key: Expression, value: Expression) -> Getter:
    def run(context: Context) -> bool:
        name, wanted = key.get(context), value.get(context)
        found = (Map(point.attributes).find(name) for point in points_of(context.metric))
        # as in the Collector, the first point that has the key decides
        return next((element.string_value == wanted for element in found if element is not None), False)

    return run


def functions_for(context: str) -> Functions:
    """Return the OTTL functions for filter conditions in a context. They include only converters, not editors."""
    if context == "metric":
        return {**CONVERTERS, **_METRICS}
    return converters_for(context)
