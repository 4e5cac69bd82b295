"""Which node gets and sets each OTTL path that is not an attribute map or a log body."""

from collections.abc import Callable
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric, NumberDataPoint
from opentelemetry.proto.trace.v1.trace_pb2 import ResourceSpans, ScopeSpans, Span

from sextant._systems.collector.ottl.context import Expression
from sextant._systems.collector.ottl.paths.fields import expect
from sextant._systems.collector.ottl.paths.metrics import TYPES
from sextant._systems.collector.ottl.paths.traces import KINDS
from sextant._systems.collector.ottl.values import Identifier, Time
from sextant._systems.collector.wireplan import paths
from sextant._systems.collector.wireplan.nodes import RESOURCE_GROUP, SCOPE_GROUP, Node
from sextant._systems.collector.wireplan.views import View

ENCLOSING: Final = {"span.events", "metric.data_points"}
"""Paths to fields that hold messages with views of their own."""

_MESSAGES: Final[dict[str, Any]] = {
    "scope": InstrumentationScope,
    "span": Span,
    "spanevent": Span.Event,
    "metric": Metric,
    "log": LogRecord,
}
_GROUPS: Final[dict[str, tuple[int, Any]]] = {
    "resource": (RESOURCE_GROUP, ResourceSpans),
    "scope": (SCOPE_GROUP, ScopeSpans),
}
"""The messages that have the ``schema_url``. Its field number is the same for all signals."""
_KINDS: Final = {
    FieldDescriptor.TYPE_STRING: (paths.TEXT, 2),
    FieldDescriptor.TYPE_ENUM: (paths.ENUM, 0),
    FieldDescriptor.TYPE_FIXED64: (paths.FIXED64, 1),
    FieldDescriptor.TYPE_FIXED32: (paths.FIXED32, 5),
    FieldDescriptor.TYPE_BYTES: (paths.BINARY, 2),
}
"""The node's kind and the wire type, by field type."""
type Derive = Callable[[Any], object]


def _enum_names(names: list[str]) -> Derive:
    return lambda number: names[number] if 0 <= number < len(names) else ""


def _identifier_paths(name: str, kind: str, length: int) -> dict[str, tuple[str, Derive]]:
    zeros = bytes(length)
    return {
        name: (name, lambda data: Identifier(kind, data or zeros)),
        f"{name}.string": (name, lambda data: (data or zeros).hex()),
    }


_DERIVED: Final[dict[str, tuple[str, Derive]]] = {
    **{name: (f"{name}_unix_nano", Time) for name in ("time", "start_time", "end_time", "observed_time")},
    **_identifier_paths("trace_id", "TraceID", 16),
    **_identifier_paths("span_id", "SpanID", 8),
    **_identifier_paths("parent_span_id", "SpanID", 8),
    "kind.string": ("kind", _enum_names(list(KINDS))),
    "kind.deprecated_string": ("kind", _enum_names([f"SPAN_KIND_{name.upper()}" for name in KINDS])),
}
"""Paths whose value is made from a field's: the field, and how."""


def _data_path(name: str, read: Callable[[View], object], kind: type, go_type: str) -> Expression:
    """Return the path of a field that the data of only some types of metric has."""

    def data_of(metric: View) -> View | None:
        has_field = metric.has_data() and name in metric.head().layout.message_type.DESCRIPTOR.fields_by_name
        return metric.head() if has_field else None

    def get(cursor: Any) -> object:
        data = data_of(cursor.item)
        return None if data is None else read(data)

    def set_(cursor: Any, value: object) -> None:
        expect(value, kind, go_type)
        data = data_of(cursor.item)
        if data is not None and read(data) != value:
            setattr(data.decoded(), name, value)
            data.mark_decoded()
            data.settled()

    return Expression(get, set_)


_TEMPORALITY: Final = 0x10
_IS_MONOTONIC: Final = 0x18
_DATA_PATHS: Final = {
    "aggregation_temporality": _data_path(
        "aggregation_temporality", lambda data: data.enum(_TEMPORALITY), int, "int64"
    ),
    "is_monotonic": _data_path("is_monotonic", lambda data: data.boolean(_IS_MONOTONIC), bool, "bool"),
}


def field_node(context: str, role: int, path: str, decoded: Expression) -> Node:
    """Return the node of a ``path`` without keys, such as ``status.code``. ``decoded`` is OTTL's own accessor."""
    message = _MESSAGES.get(context)
    if path == "schema_url":
        role, message = _GROUPS[context]
    if context == "metric" and path in _DATA_PATHS:
        return paths.Decoded(role, _DATA_PATHS[path])
    if (context, path) == ("metric", "type"):
        fields = Metric.DESCRIPTOR.fields_by_name
        return paths.MetricType(role, decoded, {fields[name].number << 3 | 2: TYPES[name] for name in TYPES if name})
    name, derive = _DERIVED.get(path, (path, None))
    if context == "datapoint" and name.endswith("time_unix_nano"):
        message = NumberDataPoint  # all types of points have their times in the same fields
    parent_name, _, name = name.rpartition(".")
    descriptor, parent_tag = None if message is None else message.DESCRIPTOR, 0
    if descriptor is not None and parent_name:
        parent_field = descriptor.fields_by_name[parent_name]
        descriptor, parent_tag = parent_field.message_type, parent_field.number << 3 | 2
    field = None if descriptor is None else descriptor.fields_by_name.get(name)
    if field is None or field.type not in _KINDS:
        return paths.Decoded(role, decoded)
    kind, wire_type = _KINDS[field.type]
    return paths.Scalar(role, decoded, kind, (parent_tag, field.number << 3 | wire_type), derive)
