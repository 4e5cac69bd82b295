"""Nulls in a server-side apply, for callers to whom an empty value in a manifest means "not set", as in a create.

Only the server knows which fields of a custom resource are nullable.
"""

import re
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._shared.kube.apimachinery.schema import Schema, compile_schema
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.kinds import schemas
from sextant._shared.kube.kinds.kinds import catalog

# An index in an error counts the items of the merged list, which may have other managers' too.
_INDEX = re.compile(r"\[\d+\]")


def without_refused_nulls(document: JSONObject, error: StatusError) -> JSONObject:
    """Return ``document`` without the null fields that ``error`` refuses for their type."""
    causes = error.details.get("causes") or ()
    refused = {_INDEX.sub("", cause.get("field", "")) for cause in causes if cause.get("reason") == field.TYPE_INVALID}
    return _without(document, refused, "") if refused else document


def _without(value: Any, refused: set[str], prefix: str) -> Any:
    if isinstance(value, list | tuple):
        return [_without(item, refused, prefix) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        name: _without(item, refused, f"{prefix}{name}.")
        for name, item in value.items()
        if item is not None or f"{prefix}{name}" not in refused
    }


def without_unset_fields(obj: JSONObject) -> JSONObject:
    """Return a built-in object without its null fields, which would reset what the server has filled in.

    A null in a map stays: it is an empty value.
    """
    if b":null" not in orjson.dumps(obj):
        return obj
    resource = catalog().by_gvk(*parse_api_version(obj.get("apiVersion", "")), obj.get("kind", ""))
    if resource is None or not resource.schema:
        return obj
    kept: JSONObject = _set_fields(obj, compile_schema(schemas.definition(resource.schema), schemas.resolve))
    return kept


def _set_fields(value: Any, schema: Schema | None) -> Any:
    if schema is not None and isinstance(value, list):
        return [_set_fields(item, schema.items) for item in value]
    if schema is None or not isinstance(value, dict):
        return value
    return {
        name: _set_fields(item, schema.child(name))
        for name, item in value.items()
        if item is not None or name not in schema.properties
    }
