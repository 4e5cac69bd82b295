"""The identity of attributes, resources and scopes, which depends neither on order nor on how they were encoded."""

from hashlib import blake2b
from typing import Any, Final

from librt.strings import BytesWriter
from mypy_extensions import i64
from opentelemetry.proto.common.v1.common_pb2 import KeyValue

from sextant._systems.collector.pdata.wire_reader import next_field
from sextant._systems.collector.pdata.wire_writer import write_bytes
from sextant._systems.collector.wireplan.views import View

_KEY: Final = 0x0A
_VALUE: Final = 0x12
_ELEMENT: Final = 0x0A
_STRING: Final = 0x0A
_BOOL: Final = 0x10
_INT: Final = 0x18
_DOUBLE: Final = 0x21
_ARRAY: Final = 0x2A
_BYTES: Final = 0x3A
_SCOPE_NAME: Final = 0x0A
_SCOPE_VERSION: Final = 0x12


def canonical_attributes(data: bytes, attributes_tag: i64) -> bytes:
    """Return the attribute fields of a message, sorted, and each encoded as protobuf does it."""
    fields: list[bytes] = []
    at: i64 = 0
    end: i64 = len(data)
    while at < end:
        tag, start, field_end = next_field(data, at, end)
        if tag == attributes_tag:
            if _is_shortest(data, tag, at, start) and _is_canonical_pair(data, start, field_end):
                fields.append(data[at:field_end])
            else:
                fields.append(_encoded_anew(tag, data[start:field_end]))
        at = field_end
    fields.sort()
    return b"".join(fields)


def resource_identity(resource: View) -> bytes:
    attributes = canonical_attributes(resource.encoded(), resource.layout.attributes_tag)
    return blake2b(attributes).digest()[:16]


def scope_identity(resource: bytes, scope: View) -> bytes:
    """Return the identity of a scope within the resource that has the identity ``resource``."""
    out = BytesWriter()
    out.write(resource)
    write_bytes(out, _SCOPE_NAME, scope.settled().binary(_SCOPE_NAME))
    write_bytes(out, _SCOPE_VERSION, scope.binary(_SCOPE_VERSION))
    out.write(canonical_attributes(scope.encoded(), scope.layout.attributes_tag))
    return blake2b(out.getvalue()).digest()[:16]


def _is_shortest(data: bytes, tag: i64, at: i64, end: i64) -> bool:
    """Whether ``data[at:end]``, which is a tag and a varint, has this tag and no padding."""
    first: i64 = data[at]
    return first == tag and (end - at == 2 or data[end - 1] != 0)


def _is_canonical_pair(data: bytes, at: i64, end: i64) -> bool:
    if at == end:
        return False
    _tag, start, key_end = next_field(data, at, end)
    if not start < key_end < end or not _is_shortest(data, _KEY, at, start):
        return False
    _tag, start, value_end = next_field(data, key_end, end)
    return value_end == end and _is_shortest(data, _VALUE, key_end, start) and _is_canonical_value(data, start, end)


def _is_canonical_value(data: bytes, at: i64, end: i64, is_element: bool = False) -> bool:
    """Whether an ``AnyValue`` is a scalar or a list of scalars, and is encoded as protobuf does it."""
    if at == end:
        return True
    tag, start, field_end = next_field(data, at, end)
    if field_end != end:
        return False
    if tag in (_STRING, _BYTES):
        return _is_shortest(data, tag, at, start)
    if tag == _INT:
        return _is_shortest(data, tag, at, end) and (end - start < 10 or data[end - 1] == 1)
    if tag == _BOOL:
        return end - at == 2 and data[start] <= 1
    if tag == _DOUBLE:
        return end - at == 9
    if tag != _ARRAY or is_element or not _is_shortest(data, tag, at, start):
        return False
    at = start
    while at < end:
        tag, start, field_end = next_field(data, at, end)
        if not _is_shortest(data, _ELEMENT, at, start) or not _is_canonical_value(data, start, field_end, True):
            return False
        at = field_end
    return True


def _encoded_anew(tag: i64, data: bytes) -> bytes:
    pair: Any = KeyValue.FromString(data)
    pair.DiscardUnknownFields()
    _sort_maps(pair.value)
    out = BytesWriter()
    write_bytes(out, tag, pair.SerializeToString())
    return out.getvalue()


def _sort_maps(value: Any) -> None:
    value.SetInParent()  # a missing value is an empty one
    kind = value.WhichOneof("value")
    if kind == "array_value":
        for element in value.array_value.values:
            _sort_maps(element)
    elif kind == "kvlist_value":
        for pair in value.kvlist_value.values:
            _sort_maps(pair.value)
        value.kvlist_value.values.sort(key=KeyValue.SerializeToString)
