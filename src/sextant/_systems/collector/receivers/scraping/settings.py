"""The ``metrics`` and ``resource_attributes`` keys, which enable and disable parts of a receiver's output."""

from collections.abc import Iterable, Mapping
from typing import Any, Literal

import msgspec

from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.receivers.scraping.catalog import Catalog

Strategy = Literal["sum", "avg", "min", "max"]


class MetricSettings(Config, frozen=True):
    """Settings of one metric: whether it is enabled, its attributes, and how the others are aggregated away."""

    enabled: bool | None = None
    attributes: list[str] | None = None
    aggregation_strategy: Strategy | None = None


class AttributeSettings(Config, frozen=True):
    """Settings of one resource attribute: whether it is emitted, and filters that select resources by its value."""

    enabled: bool | None = None
    metrics_include: list[dict[str, Any]] = msgspec.field(default_factory=list)
    metrics_exclude: list[dict[str, Any]] = msgspec.field(default_factory=list)


class IntervalConfig(Config, frozen=True):
    """The collection interval and timeout. A ``timeout`` of 0 means none."""

    collection_interval: Duration = Duration(60)
    initial_delay: Duration = Duration(1)
    timeout: Duration = Duration(0)

    def __post_init__(self) -> None:
        if self.collection_interval <= 0:
            raise ValueError('"collection_interval": requires positive value')
        if self.timeout < 0:
            raise ValueError('"timeout": requires positive value')


def check_measures(
    catalogs: Iterable[Catalog],
    metrics: Mapping[str, MetricSettings],
    resource: Mapping[str, AttributeSettings] | None = None,
) -> None:
    """Reject ``metrics`` and ``resource_attributes`` settings for names that none of the ``catalogs`` defines.

    Raises:
        ValueError: the message lists the unknown names.

    """
    known = {name: measure for catalog in catalogs for name, measure in catalog.measures.items()}
    for name, settings in metrics.items():
        measure = known.get(name)
        if measure is None:
            raise ValueError(f"'metrics' has invalid keys: {name}")
        for attribute in settings.attributes or ():
            if attribute not in measure.possible:
                possible = ", ".join(measure.possible)
                raise ValueError(f"metric {name} doesn't have an attribute {attribute}, valid attributes: [{possible}]")
    attributes = {name for catalog in catalogs for name in catalog.resource}
    for name in resource or ():
        if name not in attributes:
            raise ValueError(f"'resource_attributes' has invalid keys: {name}")
