"""Variants of OTLP's message types. Each lives in a descriptor pool of its own, under the original's name."""

from collections.abc import Callable
from functools import cache
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_Field = descriptor_pb2.FieldDescriptorProto
_Message = descriptor_pb2.DescriptorProto

ID_SIZES: Final = {"trace_id": 16, "span_id": 8, "parent_span_id": 8}
_LABELS: Final = "1 labels *StringKeyValue"
_TIMES: Final = "2 start_time_unix_nano fixed64, 3 time_unix_nano fixed64"
_TEMPORALITY: Final = "2 aggregation_temporality AggregationTemporality"
_FORMER_FIELDS: Final = {
    "ResourceSpans": "1000 instrumentation_library_spans *ScopeSpans",
    "ResourceLogs": "1000 instrumentation_library_logs *ScopeLogs",
    "ResourceMetrics": "1000 instrumentation_library_metrics *ScopeMetrics",
    "LogRecord": "4 name string",
    "Metric": "4 int_gauge IntSum, 6 int_sum IntSum, 8 int_histogram IntHistogram",
    "NumberDataPoint": _LABELS,
    "HistogramDataPoint": _LABELS,
    "SummaryDataPoint": _LABELS,
    "Exemplar": "1 filtered_labels *StringKeyValue",
}
"""The fields that OTLP had before version 0.19, as number, name and type. A star marks a list."""
_FORMER_METRIC_TYPES: Final = {
    "StringKeyValue": "1 key string, 2 value string",
    "IntSum": f"1 data_points *IntDataPoint, {_TEMPORALITY}, 3 is_monotonic bool",
    "IntHistogram": f"1 data_points *IntHistogramDataPoint, {_TEMPORALITY}",
    "IntDataPoint": f"{_LABELS}, {_TIMES}, 4 value sfixed64, 5 exemplars *IntExemplar",
    "IntHistogramDataPoint": f"{_LABELS}, {_TIMES}, 4 count fixed64, 5 sum sfixed64, 6 bucket_counts *fixed64, "
    "7 explicit_bounds *double, 8 exemplars *IntExemplar",
    "IntExemplar": "1 filtered_labels *StringKeyValue, 2 time_unix_nano fixed64, 3 value sfixed64, 4 span_id bytes, "
    "5 trace_id bytes",
}
FORMER_NUMBERS: Final = {
    name: {int(field.split()[0]) for field in fields.split(", ")} for name, fields in _FORMER_FIELDS.items()
}
"""The numbers of the former fields, by the name of their message type."""


@cache
def with_former_fields(descriptor: Any) -> Any:
    """Return the descriptor of a request type that also has the former fields."""
    return _variant(descriptor, _add_former_fields).DESCRIPTOR


@cache
def upgradable_type(descriptor: Any) -> Any:
    """Return a request class that has the former fields, and bytes for strings, so that any text can be decoded."""
    return _variant(descriptor, _add_former_fields, _take_any_text)


@cache
def any_text_type(descriptor: Any) -> Any:
    """Return a request class that has bytes for strings."""
    return _variant(descriptor, _take_any_text)


@cache
def summary_type(descriptor: Any) -> Any:
    """Return a request class that merges all messages at one path, such as all spans, into one.

    Protobuf merges the occurrences of a singular message field. The merged message has a list of all the IDs of each
    field, and all the unknown fields. So a few steps of Python can inspect a request of any size.
    """
    return _variant(descriptor, _merge_lists, _take_any_text)


def _variant(descriptor: Any, *changes: Callable[[_Message, str], None]) -> Any:
    pool = descriptor_pool.DescriptorPool()
    for file in _files(descriptor.file):
        copy = descriptor_pb2.FileDescriptorProto.FromString(file.serialized_pb)
        for change in changes:
            if change is _add_former_fields and "Metric" in file.message_types_by_name:
                for name, fields in _FORMER_METRIC_TYPES.items():
                    _add_fields(copy.message_type.add(name=name), fields, copy.package)
            for message in copy.message_type:
                for changed in (message, *message.nested_type):
                    change(changed, copy.package)
        pool.AddSerializedFile(copy.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(descriptor.full_name))


def _files(file: Any) -> list[Any]:
    """Return a file and all that it imports, each after its own imports."""
    imported = [found for dependency in file.dependencies for found in _files(dependency)]
    return list(dict.fromkeys([*imported, file]))


def _add_former_fields(message: _Message, package: str) -> None:
    if message.name in _FORMER_FIELDS:
        current = len(message.field)
        _add_fields(message, _FORMER_FIELDS[message.name], package)
        for field in message.field[current:]:
            field.options.deprecated = True
        del message.reserved_range[:]


def _add_fields(message: _Message, fields: str, package: str) -> None:
    for declaration in fields.split(", "):
        number, name, kind = declaration.split()
        label = _Field.LABEL_REPEATED if kind.startswith("*") else _Field.LABEL_OPTIONAL
        field = message.field.add(name=name, number=int(number), label=label)
        kind = kind.removeprefix("*")
        if kind.islower():
            field.type = _Field.Type.Value(f"TYPE_{kind.upper()}")
        else:
            field.type = _Field.TYPE_ENUM if kind == "AggregationTemporality" else _Field.TYPE_MESSAGE
            field.type_name = f".{package}.{kind}"


def _take_any_text(message: _Message, _package: str) -> None:
    for field in message.field:
        if field.type == _Field.TYPE_STRING:
            field.type = _Field.TYPE_BYTES


def _merge_lists(message: _Message, _package: str) -> None:
    del message.oneof_decl[:]
    for field in message.field:
        field.ClearField("oneof_index")
        field.ClearField("proto3_optional")
        if field.type == _Field.TYPE_MESSAGE:
            field.label = _Field.LABEL_OPTIONAL
        elif field.name in ID_SIZES:
            field.label = _Field.LABEL_REPEATED
