"""Copies a decoded metric into another group."""

from typing import Any, Final

_SETTINGS: Final = ("aggregation_temporality", "is_monotonic")


def add_empty_copy(metrics: Any, metric: Any) -> Any:
    """Append a copy of a metric, without its data points, to a list."""
    copy = metrics.add(name=metric.name, description=metric.description, unit=metric.unit)
    copy.metadata.extend(metric.metadata)
    kind = metric.WhichOneof("data")
    if kind is not None:
        source, target = getattr(metric, kind), getattr(copy, kind)
        target.SetInParent()
        for name in _SETTINGS:
            if name in target.DESCRIPTOR.fields_by_name:
                setattr(target, name, getattr(source, name))
    return copy
