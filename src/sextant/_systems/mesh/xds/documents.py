"""Conversion between xDS resources and documents, which are Envoy's configuration in its JSON form.

Protobuf's JSON parser is written in Python and does not order the maps inside an ``Any``. Documents therefore go to the
native message constructors, which is several times faster and gives equal bytes for equal documents.
"""

import base64
from collections.abc import Callable, Mapping
from functools import cache, lru_cache, partial
from typing import Any, Final

import orjson
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import MessageToDict, ParseDict, ParseError
from google.protobuf.message import Message

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.xds.resources import PREFIX, Resource, resource_of
from sextant._systems.mesh.xds.types import KINDS, message_class, pool

_KIND_OF: Final = {PREFIX + name: kind for kind, name in KINDS.items()}
type Converter = Callable[[Any], Any]


class DocumentError(SextantError, ValueError):
    """A JSON document has a field or value that is not valid in Envoy's configuration."""


def message(kind: str, document: JSONMapping) -> Any:
    """Convert a JSON document to a protobuf message of ``kind``. A field may be None (unset) or a message.

    Raises:
        DocumentError: Envoy has no such field or value.

    """
    try:
        return _build(KINDS.get(kind, kind), document)
    except (ParseError, ValueError, TypeError, RecursionError) as error:
        raise DocumentError(f"{kind.rpartition('.')[2]} {document.get('name', '')!r}: {error}") from error


def resource(kind: str, document: JSONMapping) -> Resource:
    """Convert a JSON document to an xDS resource of ``kind``, such as ``Cluster`` or ``Listener``."""
    return resource_of(message(kind, document))


def resource_from(document: JSONMapping, *, ttl_seconds: int = 0) -> Resource:
    """Convert a document with an ``@type`` to a resource.

    With ``ttl_seconds``, a delta client drops the resource that long after losing the server.

    Raises:
        DocumentError: the type is missing or not supported.

    """
    kind = _KIND_OF.get(document.get("@type", ""))
    if kind is None:
        raise DocumentError(f"unknown @type {document.get('@type')!r} (valid values: {sorted(_KIND_OF)})")
    return resource_of(message(kind, _without_type(document)), ttl_seconds=ttl_seconds)


def document_of(source: Resource | Message) -> JSONObject:
    """Convert an xDS resource or a protobuf message to a new JSON document."""
    if isinstance(source, Resource):
        return document_of(message_class(source.type_url.removeprefix(PREFIX)).FromString(source.body))
    # by way of JSON, as protobuf makes an OrderedDict of each Any
    return dict(
        orjson.loads(orjson.dumps(MessageToDict(source, preserving_proto_field_name=True, descriptor_pool=pool())))
    )


def _without_type(document: JSONMapping) -> JSONObject:
    return {key: value for key, value in document.items() if key != "@type"}


def _build(name: str, document: Any) -> Any:
    return message_class(name)(**_arguments(name, document))


def _arguments(name: str, document: Any) -> Any:
    """Convert a document to the constructor arguments of the protobuf message ``name``."""
    if not isinstance(document, dict):
        if isinstance(document, Message):
            return document
        if not isinstance(document, Mapping):
            raise TypeError(f"{name} must be an object, not {document!r}")
    fields, arguments = _fields(name), {}
    for key, value in document.items():
        if key not in fields:
            raise ValueError(f"{name} has no field {key!r}")
        if value is not None:
            field, convert = fields[key]
            arguments[field] = value if convert is None else convert(value)
    return arguments


@cache
def _fields(name: str) -> dict[str, tuple[str, Converter | None]]:
    fields = message_class(name).DESCRIPTOR.fields
    return {key: (field.name, _field_converter(field)) for field in fields for key in (field.name, field.json_name)}


def _field_converter(field: Any) -> Converter | None:
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        entry = field.message_type.fields_by_name["value"]
        inner = entry.message_type
        is_plain = inner is not None and not inner.full_name.startswith("google.protobuf.")
        of_value = partial(_build, inner.full_name) if is_plain else _converter(entry)
        return of_value and (lambda given: {key: of_value(value) for key, value in dict(given).items()})
    return partial(_items, field.name, _converter(field)) if field.is_repeated else _converter(field)


def _items(name: str, convert: Converter | None, given: Any) -> Any:
    if not isinstance(given, list | tuple):
        raise TypeError(f"{name} must be a list, not {given!r}")
    return given if convert is None else [convert(element) for element in given]


def _converter(field: Any) -> Converter | None:
    if field.type == FieldDescriptor.TYPE_BYTES:
        return base64.b64decode
    if field.cpp_type in (FieldDescriptor.CPPTYPE_INT64, FieldDescriptor.CPPTYPE_UINT64):
        return int
    if field.message_type is None:
        return None
    name = field.message_type.full_name
    if name == "google.protobuf.Any":
        return _packed
    if name.startswith("google.protobuf."):
        return lambda value: _well_known(name, orjson.dumps(value))
    return partial(_arguments, name)


def _packed(document: Any) -> Any:
    type_url = str(dict(document).get("@type"))
    name = type_url.rpartition("/")[2]
    if name.startswith("google.protobuf."):
        return _well_known("google.protobuf.Any", orjson.dumps(document))
    body = _build(name, _without_type(document)).SerializeToString(deterministic=True)
    return message_class("google.protobuf.Any")(type_url=type_url, value=body)


@lru_cache(maxsize=4096)
def _well_known(name: str, text: bytes) -> Any:
    return ParseDict(orjson.loads(text), message_class(name)(), descriptor_pool=pool())
