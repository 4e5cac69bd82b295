"""Rewrites a request of ``schemas.upgradable_type`` in place, so that it needs only today's fields.

A former field counts only if its successor is empty: during each transition, senders were told to fill in both.
"""

from typing import Any, Final

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.wire.otlp_compat.schemas import ID_SIZES

_SUCCESSORS: Final = {
    "instrumentation_library_spans": "scope_spans",
    "instrumentation_library_logs": "scope_logs",
    "instrumentation_library_metrics": "scope_metrics",
    "labels": "attributes",
    "filtered_labels": "filtered_attributes",
}
_WITH_OWN_IDS: Final = ("Span", "LogRecord")


def upgrade(message: Any) -> None:
    """Convert the former fields of a message and of all that it contains, and correct their IDs.

    Raises:
        ValueError: the own ID of a span or a log record has a wrong length.

    """
    checkpoint()
    for field, value in message.ListFields():
        if field.name in ID_SIZES:
            _correct_id(message, field.name, value)
        elif _convert_former(message, field.name, value):
            message.ClearField(field.name)
    for field, value in message.ListFields():
        if field.message_type is not None and field.message_type.name not in ("KeyValue", "AnyValue"):
            for inner in value if field.default_value == [] else (value,):
                upgrade(inner)


def _correct_id(message: Any, name: str, value: bytes) -> None:
    """Leave out an ID of zeros, which means none, and give a reference to a span its proper length.

    A reference that is too long for that becomes an attribute, since the next collector would refuse the whole batch.
    """
    size, owner = ID_SIZES[name], message.DESCRIPTOR.name
    if owner in _WITH_OWN_IDS and name != "parent_span_id" and len(value) != size:
        raise ValueError(f"invalid length for {'TraceID' if name == 'trace_id' else 'SpanID'}")
    significant = value.lstrip(b"\0")
    if 0 < len(significant) <= size:
        setattr(message, name, significant.rjust(size, b"\0"))
        return
    message.ClearField(name)
    if significant:
        attributes = message.filtered_attributes if owner == "Exemplar" else message.attributes
        attributes.add(key=name.encode()).value.string_value = value.hex().encode()


def _convert_former(message: Any, name: str, value: Any) -> bool:
    """Copy a former field to its successor. Return False for any other field."""
    if name in _SUCCESSORS:
        successor = getattr(message, _SUCCESSORS[name])
        if not successor and name.endswith("labels"):
            for label in value:
                successor.add(key=label.key).value.string_value = label.value
        elif not successor:
            successor.extend(value)
    elif name == "name" and message.DESCRIPTOR.name == "LogRecord":
        message.event_name = message.event_name or value
    elif name in ("int_gauge", "int_sum", "int_histogram"):
        if message.WhichOneof("data") is None:
            _convert_integers(value, getattr(message, name.removeprefix("int_")))
    else:
        return False
    return True


def _convert_integers(former: Any, data: Any) -> None:
    """Fill a gauge, a sum or a histogram from its former variant for integers."""
    kind = data.DESCRIPTOR.name
    data.SetInParent()
    if kind != "Gauge":
        data.aggregation_temporality = former.aggregation_temporality
    if kind == "Sum":
        data.is_monotonic = former.is_monotonic
    for old in former.data_points:
        checkpoint()
        point = data.data_points.add(labels=old.labels, time_unix_nano=old.time_unix_nano)
        point.start_time_unix_nano = old.start_time_unix_nano
        if kind == "Histogram":
            point.count = old.count
            point.sum = old.sum
            point.bucket_counts.extend(old.bucket_counts)
            point.explicit_bounds.extend(old.explicit_bounds)
        else:
            point.as_int = old.value
        for exemplar in old.exemplars:
            added = point.exemplars.add(span_id=exemplar.span_id, trace_id=exemplar.trace_id, as_int=exemplar.value)
            added.time_unix_nano = exemplar.time_unix_nano
            added.filtered_labels.extend(exemplar.filtered_labels)
