"""Message types that decode OTLP only partly. Undeclared fields stay as bytes or are skipped.

They are made here from descriptors and live in protobuf's common pool below ``sextant.telemetry``, so that the
``Resource`` in them is the class of ``opentelemetry.proto.resource.v1.resource_pb2``. Encoding such a message gives the
bytes that a full one would give, fields of newer versions of OTLP included.
"""

from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from opentelemetry.proto.resource.v1 import resource_pb2

from sextant._systems.collector.pdata.signal import Signal

_PACKAGE: Final = "sextant.telemetry"
_Field = descriptor_pb2.FieldDescriptorProto

# name -> fields: (name, number, type, whether repeated); a type in capitals is a message above
_MESSAGES: Final[dict[str, list[tuple[str, int, str, bool]]]] = {
    "ResourceItems": [
        ("resource", 1, ".opentelemetry.proto.resource.v1.Resource", False),
        ("scopes", 2, "bytes", True),
        ("schema_url", 3, "string", False),
    ],
    "ResourcesData": [("resources", 1, "ResourceItems", True)],
    "ScopeBytes": [("items", 2, "bytes", True)],
    "ResourceScopes": [("scopes", 2, "ScopeBytes", True)],
    "ItemsData": [("resources", 1, "ResourceScopes", True)],
    "ScopeProfiles": [("profiles", 2, "ScopeBytes", True)],
    "ResourceProfiles": [("scopes", 2, "ScopeProfiles", True)],
    "SamplesData": [("resources", 1, "ResourceProfiles", True)],
    "MetricPoints": [("points", 1, "bytes", True)],
    "MetricData": [
        ("gauge", 5, "MetricPoints", False),
        ("sum", 7, "MetricPoints", False),
        ("histogram", 9, "MetricPoints", False),
        ("exponential_histogram", 10, "MetricPoints", False),
        ("summary", 11, "MetricPoints", False),
    ],
    "ScopeMetrics": [("metrics", 2, "MetricData", True)],
    "ResourceMetrics": [("scopes", 2, "ScopeMetrics", True)],
    "PointsData": [("resources", 1, "ResourceMetrics", True)],
}
_SCALARS: Final = {"bytes": _Field.TYPE_BYTES, "string": _Field.TYPE_STRING}


def _file() -> descriptor_pb2.FileDescriptorProto:
    file = descriptor_pb2.FileDescriptorProto(
        name="sextant/telemetry/shallow.proto",
        package=_PACKAGE,
        syntax="proto3",
        dependency=[resource_pb2.DESCRIPTOR.name],
    )
    for name, fields in _MESSAGES.items():
        message = file.message_type.add(name=name)
        is_oneof = name == "MetricData"
        if is_oneof:
            message.oneof_decl.add(name="data")
        for field, number, kind, is_repeated in fields:
            message.field.add(
                name=field,
                number=number,
                oneof_index=0 if is_oneof else None,
                label=_Field.LABEL_REPEATED if is_repeated else _Field.LABEL_OPTIONAL,
                type=_SCALARS.get(kind, _Field.TYPE_MESSAGE),
                type_name=None if kind in _SCALARS else kind if kind[0] == "." else f".{_PACKAGE}.{kind}",
            )
    return file


_pool: Final = descriptor_pool.Default()
_pool.AddSerializedFile(_file().SerializeToString())


def _type(name: str) -> Any:
    return message_factory.GetMessageClass(_pool.FindMessageTypeByName(f"{_PACKAGE}.{name}"))


ResourcesData: Final = _type("ResourcesData")
"""A message type for any signal that decodes only resources.

Each entry of ``resources`` has ``resource``, ``scopes`` (still bytes) and ``schema_url``.
"""
ResourceItems: Final = _type("ResourceItems")
ItemsData: Final = _type("ItemsData")
"""A message type that leaves each span or log record encoded, as bytes in ``resources[].scopes[].items``."""
PointsData: Final = _type("PointsData")
_SamplesData: Final = _type("SamplesData")
POINT_FIELDS: Final = ("gauge", "sum", "histogram", "exponential_histogram", "summary")


def count_items(signal: Signal, data: bytes) -> int:
    """Return how many spans, data points, log records or profile samples an encoded message has.

    Raises:
        google.protobuf.message.DecodeError: its outer structure is broken.

    """
    if signal is Signal.PROFILES:
        resources = _SamplesData.FromString(data).resources
        return sum(len(one.items) for resource in resources for scope in resource.scopes for one in scope.profiles)
    if signal is Signal.METRICS:
        return sum(
            len(getattr(metric, kind).points)
            for resource in PointsData.FromString(data).resources
            for scope in resource.scopes
            for metric in scope.metrics
            for kind in POINT_FIELDS
            if metric.HasField(kind)
        )
    return sum(len(scope.items) for resource in ItemsData.FromString(data).resources for scope in resource.scopes)


def count_decoded(signal: Signal, message: Any) -> int:
    """Count the spans, data points or log records of a decoded message."""
    if signal is Signal.TRACES:
        return sum(len(scope.spans) for resource in message.resource_spans for scope in resource.scope_spans)
    if signal is Signal.PROFILES:
        return count_items(signal, message.SerializeToString())
    if signal is Signal.LOGS:
        return sum(len(scope.log_records) for resource in message.resource_logs for scope in resource.scope_logs)
    return sum(
        len(getattr(metric, kind).data_points)
        for resource in message.resource_metrics
        for scope in resource.scope_metrics
        for metric in scope.metrics
        if (kind := metric.WhichOneof("data"))
    )
