"""The walk over the resources, metrics and data points of an encoded request, and its cache.

A *stream* is OpenTelemetry's word for the data points with one resource, scope, metric and set of attributes. Senders
repeat these in the same bytes, so the cache is a tree of dictionaries by those bytes::

    resource -> Target;  scope -> Origin;  Family -> streams;  attributes -> what the user keeps, such as a series key

Only new bytes are decoded and translated. Another encoding of the same stream is a second entry with the same result.
A full cache is emptied. Entries hold nothing of one request, so the walks of several requests may take turns.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.otlp import fields
from sextant._shared.promlib.otlp.points import EXPONENTIAL, GAUGE, HISTOGRAM, SUM, SUMMARY, Point, read_point
from sextant._shared.promlib.otlp.rules import Descriptor, Rules, SampleRules, Scope, TargetLabels
from sextant._shared.wire.protobuf.reader import next_field, read_int64

CACHE_BYTES: Final = 64 << 20
ENTRY_BYTES: Final = 150
"""About what a cache entry takes beside its texts."""
_DECODED_FACTOR: Final = 8
"""About how much larger a resource, a scope or a metric's header is once it is decoded and translated."""
_BYTES_BETWEEN_CHECKPOINTS: Final = 32 << 10

_RESOURCE_METRICS: Final = 0x0A
_RESOURCE: Final = 0x0A
_RESOURCE_ATTRIBUTES: Final = 0x0A
_SCOPE_METRICS: Final = 0x12
_SCOPE: Final = 0x0A
_METRICS: Final = 0x12
_SCHEMA_URL: Final = 0x1A
_NAME: Final = 0x0A
_VERSION: Final = 0x12
_SCOPE_ATTRIBUTES: Final = 0x1A
_DESCRIPTION: Final = 0x12
_UNIT: Final = 0x1A
_METADATA: Final = 0x62
_POINTS: Final = 0x0A
_TEMPORALITY: Final = 0x10
_IS_MONOTONIC: Final = 0x18
_DATA_FIELDS: Final = {
    GAUGE: "gauge",
    SUM: "sum",
    HISTOGRAM: "histogram",
    EXPONENTIAL: "exponential_histogram",
    SUMMARY: "summary",
}
_NO_METADATA: Final = Metadata()


@final
class Target:
    """A translated resource. If the rules have refused it, ``problem`` says why."""

    def __init__(self, resource: bytes, attributes: dict[str, str], labels: TargetLabels, problem: str) -> None:
        self._resource = resource
        self.attributes = attributes
        self.labels = labels
        self.problem = problem
        self.origins: dict[tuple[bytes, str], Origin] = {}
        self.info_key: bytes | None = None  # of target_info, once it was asked for; empty if there is none

    def merged_attributes(self, merged: Callable[[str, str], str]) -> dict[str, str]:
        """Return the attributes, with the values of a repeated key combined by ``merged``."""
        return fields.attributes(self._resource, _RESOURCE_ATTRIBUTES, merged)


@final
class Origin:
    """A translated scope of one resource."""

    def __init__(self, scope: Scope, labels: dict[str, str]) -> None:
        self.scope = scope
        self.labels = labels
        self.streams: dict[Family, dict[bytes, Any]] = {}


@final
class Family:
    """A translated metric, which all resources share. If the rules have refused it, ``problem`` says why."""

    def __init__(self, descriptor: Descriptor, data_type: i64, name: str, metadata: Metadata, problem: str) -> None:
        self.descriptor = descriptor
        self.type = data_type
        self.name = name
        self.metadata = metadata
        self.problem = problem


@final
class Metric:
    """A metric of one request. ``streams`` has what was cached for each ``Point.identity``."""

    def __init__(self, target: Target, origin: Origin, family: Family, streams: dict[bytes, Any], data: bytes) -> None:
        self.target = target
        self.origin = origin
        self.family = family
        self.streams = streams
        self.data = data


@final
class Walk:
    """Walks over requests under one set of rules. What it reads and finds malformed is a ``DecodeError``."""

    def __init__(self, rules: Rules, capacity: int = CACHE_BYTES) -> None:
        self._rules = rules
        self._capacity = capacity
        self._size = 0
        self._since_checkpoint = 0
        self._targets: dict[bytes, Target] = {}
        self._families: dict[bytes, Family] = {}
        self._label_names: dict[str, str] = {}

    def resources(self, request: bytes) -> Iterator[tuple[Target, bytes]]:
        """Yield each resource of a request, with its encoded ``ResourceMetrics``."""
        for data in fields.repeated(request, _RESOURCE_METRICS):
            yield self._target(fields.message(data, _RESOURCE)), data

    def metrics(self, target: Target, resource_metrics: bytes) -> Iterator[Metric]:
        for scope_metrics in fields.repeated(resource_metrics, _SCOPE_METRICS):
            origin = self._origin(target, scope_metrics)
            for data in fields.repeated(scope_metrics, _METRICS):
                yield self._metric(target, origin, data)

    def points(self, metric: Metric) -> Iterator[Point]:
        for data in fields.repeated(metric.data, _POINTS):
            self._advance(len(data))
            yield read_point(data, metric.family.type)

    def labels(
        self, rules: SampleRules, attributes: dict[str, str], target: TargetLabels, scope: dict[str, str]
    ) -> dict[str, str]:
        """Return the labels of a data point, without a metric name. It may change ``attributes``.

        Raises:
            ValueError: the rules refuse an attribute's key.

        """
        attributes.update(target.attributes)
        labels: dict[str, str] = {}
        for key in sorted(attributes):
            name = self._label_names.get(key)
            if name is None:
                name = self._label_names[key] = rules.label(key)
                self.charge(2 * len(key))
            labels[name] = rules.merged(labels[name], attributes[key]) if name in labels else attributes[key]
        if labels.get(""):
            raise ValueError("label name is empty")
        for default_name, value in target.defaults.items():
            if not labels.get(default_name):
                labels[default_name] = value
        labels.update(target.overrides)
        labels.update(scope)
        return labels

    def charge(self, size: int) -> None:
        """Count a new entry of ``size`` bytes against the cache's capacity."""
        self._size += size + ENTRY_BYTES
        if self._size > self._capacity:
            self._size = 0
            self._targets = {}
            self._families = {}
            self._label_names = {}
        self._advance(size)

    def _advance(self, size: int) -> None:
        self._since_checkpoint += size + 32
        if self._since_checkpoint > _BYTES_BETWEEN_CHECKPOINTS:
            self._since_checkpoint = 0
            checkpoint()  # as a call of uncompiled code, it also lets other threads run

    def _target(self, resource: bytes) -> Target:
        self._advance(len(resource))
        target = self._targets.get(resource)
        if target is None:
            attributes = fields.attributes(resource, _RESOURCE_ATTRIBUTES)
            try:
                target = Target(resource, attributes, self._rules.target(attributes), "")
            except ValueError as error:
                target = Target(resource, attributes, TargetLabels({}), str(error))
            self._targets[resource] = target
            self.charge(_DECODED_FACTOR * (len(resource) + ENTRY_BYTES))
        return target

    def _origin(self, target: Target, scope_metrics: bytes) -> Origin:
        data = fields.message(scope_metrics, _SCOPE)
        url = fields.text(scope_metrics, _SCHEMA_URL)
        self._advance(len(data))
        origin = target.origins.get((data, url))
        if origin is None:
            attributes = fields.attributes(data, _SCOPE_ATTRIBUTES)
            scope = Scope(fields.text(data, _NAME), fields.text(data, _VERSION), url, attributes)
            origin = target.origins[data, url] = Origin(scope, self._rules.scope(scope))
            self.charge(_DECODED_FACTOR * (len(data) + ENTRY_BYTES) + len(url))
        return origin

    def _metric(self, target: Target, origin: Origin, metric: bytes) -> Metric:
        header, data = _split(metric)
        self._advance(len(header))
        family = self._families.get(header)
        if family is None:
            family = self._families[header] = self._family(header)
            self.charge(_DECODED_FACTOR * (len(header) + ENTRY_BYTES))
        streams = origin.streams.get(family)
        if streams is None:
            streams = origin.streams[family] = {}
            self.charge(ENTRY_BYTES)
        return Metric(target, origin, family, streams, data)

    def _family(self, header: bytes) -> Family:
        own = header[:-3]
        data_type = header[-3]
        descriptor = Descriptor(
            name=fields.text(own, _NAME),
            description=fields.text(own, _DESCRIPTION),
            unit=fields.text(own, _UNIT),
            data=_DATA_FIELDS.get(data_type, ""),
            temporality=header[-2],
            is_monotonic=header[-1] == 1,
            metadata=fields.attributes(own, _METADATA),
        )
        try:
            name, metadata = self._rules.family(descriptor)
        except ValueError as error:
            return Family(descriptor, data_type, "", _NO_METADATA, str(error))
        return Family(descriptor, data_type, name, metadata, "")


def _split(metric: bytes) -> tuple[bytes, bytes]:
    """Split a ``Metric`` into a header and the message that has its points.

    The header is the metric's other fields, and then a byte each for its type, temporality and monotonicity.
    """
    header = BytesWriter()
    data_type: i64 = 0
    data_start: i64 = 0
    at: i64 = 0
    while at < len(metric):
        field_start = at
        tag, start, at = next_field(metric, at, len(metric))
        if tag not in (GAUGE, SUM, HISTOGRAM, EXPONENTIAL, SUMMARY):
            header.write(metric[field_start:at])
        elif tag != data_type:  # in a oneof, another member replaces the earlier one
            data_type = tag
            data_start = field_start
    data = fields.message(metric, data_type, data_start) if data_type else b""
    temporality = 0
    is_monotonic = False
    at = 0
    while at < len(data) and data_type not in (GAUGE, SUMMARY):
        tag, start, at = next_field(data, at, len(data))
        if tag == _TEMPORALITY:
            temporality = read_int64(data, start, at) & 0xFFFF_FFFF
        elif tag == _IS_MONOTONIC and data_type == SUM:
            is_monotonic = read_int64(data, start, at) != 0
    header.append(int(data_type))
    header.append(min(temporality, 0xFF))
    header.append(int(is_monotonic))
    return header.getvalue(), data
