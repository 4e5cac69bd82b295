"""Groups scraped series into OTLP data points. The grouping is reused while the series stay the same.

Only the callers of earlier releases use this module.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import KeyValue

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.collector.receivers.prometheus.names import family_of

SCOPE: Final = "otel_scope_"
_IDENTIFYING: Final = frozenset(("__name__", "job", "instance"))
_KINDS: Final = {
    "counter": "sum",
    "info": "sum",
    "stateset": "sum",
    "histogram": "histogram",
    "summary": "summary",
}
"""OTLP data types by Prometheus type. Other types become gauges."""
_BOUNDARIES: Final = {"histogram": "le", "summary": "quantile"}

Scope = tuple[tuple[str, str], ...]
"""An instrumentation scope's identity: a series' ``otel_scope_*`` labels."""


@dataclass(slots=True)
class Group:
    """The scraped series that form one OTLP data point, as indexes into the scrape's values; -1 means missing."""

    attributes: list[KeyValue]
    value: int = -1
    count: int = -1
    total: int = -1
    created: int = -1
    parts: list[tuple[float, int]] = field(default_factory=list)
    """The histogram's buckets or the summary's quantiles, as (upper bound or quantile, series index)."""

    @property
    def places(self) -> Iterable[int]:
        return [place for place in (self.count, self.value, self.total) if place >= 0] + [at for _, at in self.parts]


@dataclass(slots=True)
class Family:
    """A scraped metric family, grouped into data points. ``kind`` is its OTLP data type, such as ``sum``."""

    name: str
    kind: str
    metadata: Metadata
    base: str
    """The family's name in the scraped metadata."""
    groups: dict[Labels, Group] = field(default_factory=dict)


@dataclass(slots=True)
class Layout:
    """A target's metric families by job and instance, then by scope, and its ``target_info`` labels."""

    families: dict[tuple[str, str], dict[Scope, dict[tuple[str, str], Family]]] = field(default_factory=dict)
    targets: dict[tuple[str, str], dict[str, str]] = field(default_factory=dict)


class Planner:
    """Groups one target's scraped series into a ``Layout`` of metric families.

    The ``external`` labels are added to each series.
    """

    def __init__(self, target: Mapping[str, str], external: Mapping[str, str]) -> None:
        self._target = target
        self._external = external
        self.metadata: dict[str, Metadata] = {}

    def layout(self, series: Sequence[Labels], native: Collection[int], custom: Collection[int]) -> Layout:
        """Group series into metric families and data points.

        ``native`` has the indexes of exponential native histograms, and ``custom`` of those with custom buckets.
        """
        layout = Layout()
        for place, labels in enumerate(with_checkpoints(series)):
            values = {**dict(labels), **self._external}
            name = values["__name__"]
            key = tuple(values.get(label) or self._target.get(label, "") for label in ("job", "instance"))
            owner = (key[0], key[1])
            if name == "target_info":
                known = layout.targets.setdefault(owner, {})
                known |= {label: value for label, value in values.items() if label not in _IDENTIFYING}
                continue
            scope = tuple((label, value) for label, value in values.items() if label.startswith(SCOPE))
            families = layout.families.setdefault(owner, {}).setdefault(scope, {})
            form = "exponential_histogram" if place in native else "histogram" if place in custom else ""
            self._place(families, name, values, place, form)
        return layout

    def _place(
        self, families: dict[tuple[str, str], Family], name: str, values: Mapping[str, str], place: int, form: str
    ) -> None:
        metadata, base, shown = family_of(name, self.metadata)
        kind = form or _KINDS.get(metadata.type, "gauge")
        family = families.get((shown, kind))
        if family is None:
            described = Metadata("histogram", metadata.help, metadata.unit) if form else metadata
            family = families[shown, kind] = Family(shown, kind, described, base)
        boundary = "" if form else _BOUNDARIES.get(kind, "")
        key = tuple(
            (label, value)
            for label, value in values.items()
            if value and label not in _IDENTIFYING and label != boundary and not label.startswith(SCOPE)
        )
        group = family.groups.get(key)
        if group is None:
            group = family.groups[key] = Group([_pair(*pair) for pair in key])
        _add(group, family, name, place, values.get(boundary, "") if boundary else None)


def _add(group: Group, family: Family, name: str, place: int, boundary: str | None) -> None:
    if name == f"{family.base}_created" and family.kind != "gauge":
        group.created = place
    elif boundary is None:
        group.value = place
    elif name.endswith("_sum"):
        group.total = place
    elif name.endswith("_count"):
        group.count = place
    else:
        try:
            group.parts.append((float(boundary), place))
        except ValueError:
            return  # a bucket without a bound counts nothing


def _pair(key: str, value: str) -> KeyValue:
    pair = KeyValue(key=key)
    pair.value.string_value = value
    return pair


def described(family: Family) -> dict[str, Any]:
    """Return a metric's name and description fields."""
    return {"name": family.name, "description": family.metadata.help}
