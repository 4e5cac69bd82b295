"""Valid messages as JSON documents, and their protobuf encoding, which also writes what no library would."""

import base64
import struct

from google.protobuf.descriptor import FieldDescriptor as Field

from tests.support.otlp_fuzz import varint

RAW = "#raw"
"""The key of bytes that the protobuf encoding appends to a message."""
_FIXED = {
    Field.TYPE_DOUBLE: (1, "<d"),
    Field.TYPE_FIXED64: (1, "<Q"),
    Field.TYPE_SFIXED64: (1, "<q"),
    Field.TYPE_FIXED32: (5, "<I"),
}
_BY_NAME = {
    "aggregation_temporality": 2,
    "count": 6,
    "zero_count": 0,
    "flags": 0,
    "scale": 1,
    "bucket_counts": [1, 2],
    "explicit_bounds": [1.5],
    "quantile": 0.5,
}
_BY_TYPE = {Field.TYPE_DOUBLE: 2.5, Field.TYPE_BOOL: True, Field.TYPE_BYTES: "+/8="}


def is_id(field):
    return field.name.endswith("_id") and field.type == Field.TYPE_BYTES


def otlp(descriptor, rng, milliseconds, depth=0):
    """Return an OTLP message that has every field once, and one member of each oneof."""
    usable = [field for field in descriptor.fields if "strindex" not in field.name and field.name != "entity_refs"]
    if descriptor.name == "AnyValue" and depth > 7:
        usable = usable[:4]
    document = {}
    chosen = {one.name: rng.choice([field for field in one.fields if field in usable]) for one in descriptor.oneofs}
    for field in usable:
        if not field.containing_oneof or chosen[field.containing_oneof.name] == field:
            value = _otlp_value(field, rng, milliseconds, depth)
            document[field.json_name] = [value] if field.is_repeated and not isinstance(value, list) else value
    if descriptor.name == "Resource":
        document["attributes"].append({"key": "service.name", "value": {"stringValue": "shop"}})
    if descriptor.name == "Metric":
        document["name"] = f"a.{chosen['data'].name}"
    if descriptor.name == "HistogramDataPoint":
        document["count"] = 3
    return document


def _otlp_value(field, rng, milliseconds, depth):
    if field.message_type:
        return otlp(field.message_type, rng, milliseconds, depth + 1)
    if field.name.endswith("_unix_nano"):
        return str(milliseconds * 1_000_000)
    if is_id(field):
        return "0a1b" * (8 if field.name == "trace_id" else 4)
    if field.type == Field.TYPE_STRING:
        return f"a.{field.name}"
    value = _BY_NAME.get(field.name, _BY_TYPE.get(field.type, 2))
    return list(value) if isinstance(value, list) else value


def remote_write(descriptor, rng, milliseconds):
    """Return a request of version 1.0 or 2.0, with a sample or a histogram, and an exemplar."""
    if rng.random() < 0.6:
        name, data = "written", {"samples": [{"value": 2.5, "timestamp": milliseconds}]}
    else:
        buckets = {"positiveSpans": [{"offset": 1, "length": 2}], "positiveDeltas": [2, 1]}
        totals = {"countInt": 6, "zeroCountInt": 1, "sum": 2.5, "schema": 1, "zeroThreshold": 0.01, "resetHint": 0}
        name, data = "written_sizes", {"histograms": [{**buckets, **totals, "timestamp": milliseconds}]}
    exemplar = {"value": 1.5, "timestamp": milliseconds}
    if "symbols" in descriptor.fields_by_name:
        series = {"labelsRefs": [1, 2, 3, 4], "exemplars": [{**exemplar, "labelsRefs": [3, 4]}], **data}
        return {"symbols": ["", "__name__", name, "zone", "a"], "timeseries": [series]}
    labels = [{"name": "__name__", "value": name}, {"name": "zone", "value": "a"}]
    exemplar["labels"] = [{"name": "trace", "value": "1"}]
    return {"timeseries": [{"labels": labels, "exemplars": [exemplar], **data}]}


def places(descriptor, document, path=""):
    """Yield each field that a document has, as its path, its descriptor and the object that holds it."""
    for field in descriptor.fields:
        if field.json_name in document:
            yield f"{path}.{field.json_name}", field, document
            value = document[field.json_name]
            if field.message_type:
                yield from places(
                    field.message_type, value[0] if field.is_repeated else value, f"{path}.{field.json_name}"
                )


def delimited(number, content):
    return varint(number << 3 | 2) + varint(len(content)) + content


def encoded(descriptor, document):
    """Encode a document. Numbers in a list are packed."""
    pieces = [encoded_field(one, document[one.json_name]) for one in descriptor.fields if one.json_name in document]
    return b"".join(pieces) + document.get(RAW, b"")


def encoded_field(field, value, *, is_packed=True):
    items = [_content(field, item) for item in (value if field.is_repeated else [value])]
    if field.type in (Field.TYPE_MESSAGE, Field.TYPE_STRING, Field.TYPE_BYTES):
        return b"".join(delimited(field.number, item) for item in items)
    if field.is_repeated and is_packed:
        return delimited(field.number, b"".join(items))
    wire_type = _FIXED[field.type][0] if field.type in _FIXED else 0
    return b"".join(varint(field.number << 3 | wire_type) + item for item in items)


def _content(field, value):
    if field.message_type:
        return encoded(field.message_type, value)
    if field.type == Field.TYPE_STRING:
        return value.encode(errors="surrogateescape")
    if field.type == Field.TYPE_BYTES:
        return bytes.fromhex(value) if is_id(field) else base64.b64decode(value)
    if field.type == Field.TYPE_DOUBLE:
        return struct.pack("<d", value)
    number = int(value)
    if field.type in _FIXED:
        size = struct.calcsize(_FIXED[field.type][1])
        return (number % (1 << 8 * size)).to_bytes(size, "little")
    return varint(number << 1 ^ number >> 63 if field.type in (Field.TYPE_SINT32, Field.TYPE_SINT64) else number)
