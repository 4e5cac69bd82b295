"""Configuration of the ``count`` connector: metric definitions by item type."""

from typing import Any, Final

import msgspec

from sextant._systems.collector.component import Config
from sextant._systems.collector.ottl.errors import ParseError
from sextant._systems.collector.ottl.signature import Environment
from sextant._systems.collector.ottl.statements import Condition, Parser
from sextant._systems.collector.processors.filter.functions import functions_for
from sextant._systems.collector.processors.ottl_environment import TIMELESS

CONTEXTS: Final = {
    "spans": "span",
    "spanevents": "spanevent",
    "metrics": "metric",
    "datapoints": "datapoint",
    "logs": "log",
}
"""The OTTL context in which the conditions of each item type are evaluated."""


class Attribute(Config, frozen=True):
    """An item, scope or resource attribute to group counts by, with a default for items that lack it."""

    key: str = ""
    default_value: Any = None


class MetricInfo(Config, frozen=True):
    """A count metric. It counts the items that match any of the conditions and have all the attributes."""

    description: str = ""
    conditions: list[str] = msgspec.field(default_factory=list)
    attributes: list[Attribute] = msgspec.field(default_factory=list)

    def read(self, context: str, environment: Environment) -> list[Condition]:
        """Compile the metric's OTTL conditions.

        Raises:
            ParseError: a condition is invalid.

        """
        return Parser(context, functions_for(context), environment).conditions(self.conditions)


def _default(name: str, description: str) -> Any:
    return msgspec.field(default_factory=lambda: {name: MetricInfo(description=description)})


class CountConfig(Config, frozen=True):
    """Configuration of the ``count`` connector.

    Custom metrics for an item type replace its default metric. ``profiles`` is accepted but has no effect.
    """

    spans: dict[str, MetricInfo] = _default("trace.span.count", "The number of spans observed.")
    spanevents: dict[str, MetricInfo] = _default("trace.span.event.count", "The number of span events observed.")
    metrics: dict[str, MetricInfo] = _default("metric.count", "The number of metrics observed.")
    datapoints: dict[str, MetricInfo] = _default("metric.datapoint.count", "The number of data points observed.")
    logs: dict[str, MetricInfo] = _default("log.record.count", "The number of log records observed.")
    profiles: dict[str, MetricInfo] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        for kind, context in CONTEXTS.items():
            for name, info in getattr(self, kind).items():
                if not name:
                    raise ValueError(f"{kind}: metric name missing")
                try:
                    info.read(context, TIMELESS)
                except ParseError as error:
                    raise ValueError(f'{kind} condition: metric "{name}": {error}') from error
                if kind == "metrics" and info.attributes:
                    raise ValueError(f'metrics attributes not supported: metric "{name}"')
                if any(not attribute.key for attribute in info.attributes):
                    raise ValueError(f'{kind} attributes: metric "{name}": attribute key missing')
