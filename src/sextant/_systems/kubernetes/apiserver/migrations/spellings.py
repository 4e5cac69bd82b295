"""Corrects the spellings that releases up to 0.4.0 stored as clients sent them, and that Go clients cannot read.

They are a MicroTime without exactly six digits or with an offset, a time with "t" or "z", ``3.0`` in a custom resource
or its definition, and a mistyped ``additionalProperties``. Base64 whose unused bits are set is corrected too, in an
immutable object: the decoder clears those bits, so every update would seem to change the data.

Only a value in which a search finds such a spelling is parsed.
"""

import base64
import re
from contextlib import suppress
from typing import Any

import orjson

from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._shared.kube.apimachinery.schema import Schema, compile_schema
from sextant._shared.kube.apimachinery.spellings import canonical_time, may_have_whole_floats, with_integers
from sextant._shared.kube.kinds import schemas
from sextant._shared.kube.kinds.defaults.extension import respell_schemas
from sextant._shared.kube.kinds.kinds import catalog
from sextant._systems.kubernetes.apiserver.migrations.stored import ALL, StoredObjects
from sextant._systems.kubernetes.apiserver.persistence.encoded import encode

_OBJECT_META = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
_WITH_MICRO_TIMES = (b'{"apiVersion":"coordination.k8s.io/v1","kind":"Lease"', b'{"apiVersion":"v1","kind":"Event"')
_DEFINITION = b'{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition"'
_MAY_BE_IMMUTABLE = (b'{"apiVersion":"v1","kind":"Secret"', b'{"apiVersion":"v1","kind":"ConfigMap"')
# Each pattern starts with a literal, which makes the search many times faster.
_WRONG_MICRO_TIME = re.compile(rb'Time":"(?![-\d]{10}T[\d:]{8}\.\d{6}Z")')
_WRONG_ADDITIONAL_PROPERTIES = re.compile(rb'"additionalProperties":[^{tf]')
_UNUSED_BITS = re.compile(rb'="(?:(?<=[^AQgw]==")|(?<=[^AEIMQUYcgkosw048=]="))')
_LOWER_CASE_TIME = re.compile(rb":\d\d(?:z|Z(?<=t\d\d:\d\d:\d\dZ))")


async def respell_objects(objects: StoredObjects) -> None:
    await objects.rewrite_all(ALL, mended)


def mended(value: bytes) -> bytes:
    """Return a stored value in the spellings that are stored today. A well-formed one is returned itself."""
    is_suspect = (
        may_have_whole_floats(value)
        or _LOWER_CASE_TIME.search(value)
        or (value.startswith(_WITH_MICRO_TIMES) and _WRONG_MICRO_TIME.search(value))
        or (value.startswith(_DEFINITION) and _WRONG_ADDITIONAL_PROPERTIES.search(value))
        or (value.startswith(_MAY_BE_IMMUTABLE) and b'"immutable":true' in value and _UNUSED_BITS.search(value))
    )
    if not is_suspect:
        return value
    obj = orjson.loads(value)
    resource = catalog().by_gvk(*parse_api_version(obj["apiVersion"]), obj["kind"])
    if resource is None:
        obj = with_integers(obj)
        obj["metadata"] = _respelled(obj["metadata"], _schema(_OBJECT_META))
    else:
        obj = _respelled(obj, _schema(resource.schema))
    if value.startswith(_DEFINITION):
        respell_schemas(obj)
    return encode(obj)


def _schema(name: str) -> Schema:
    return compile_schema({"$ref": schemas.REF_PREFIX + name}, schemas.resolve)


def _respelled(value: Any, schema: Schema | None) -> Any:
    if schema is None:
        return value
    if isinstance(value, dict):
        return {key: _respelled(item, schema.child(key)) for key, item in value.items()}
    if isinstance(value, list):
        return [_respelled(item, schema.items) for item in value]
    if isinstance(value, str) and schema.format == "date-time":
        with suppress(ValueError, OverflowError):  # it has no right form, and must not make its collection unreadable
            return canonical_time(value, is_micro=schema.type_name == "MicroTime")
    if isinstance(value, str) and schema.format == "byte":
        with suppress(ValueError):
            return base64.b64encode(base64.b64decode(value, validate=True)).decode()
    return value
