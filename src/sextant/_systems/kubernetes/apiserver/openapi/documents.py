"""Rendering operations and definitions as OpenAPI documents of version 3 and version 2."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Any

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.openapi.definitions import CustomSchema, definitions_v2, definitions_v3
from sextant._systems.kubernetes.apiserver.openapi.operations import DescribedResource, Operation, Parameter, operations

_JSON_TYPES = ("application/json", "application/yaml")
_REASONS = {200: "OK", 201: "Created", 202: "Accepted"}
_SECURITY = {"BearerToken": {"type": "apiKey", "name": "authorization", "in": "header"}}


def document_v3(described: Iterable[DescribedResource], custom_schema: CustomSchema, version: str) -> JSONObject:
    """Render the OpenAPI v3 document for the ``described`` resources of one group version.

    ``custom_schema`` returns a resource's CRD schema, or None if it is built in. ``version`` becomes ``info.version``.
    """
    entries = list(described)
    return {
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": version},
        "paths": _paths(entries, _operation_v3, _parameter_v3),
        "components": {"schemas": definitions_v3(entries, custom_schema), "securitySchemes": _SECURITY},
    }


def document_v2(described: Iterable[DescribedResource], custom_schema: CustomSchema, version: str) -> JSONObject:
    """Render the OpenAPI v2 document for all ``described`` resources.

    ``custom_schema`` returns a resource's CRD schema, or None if it is built in. ``version`` becomes ``info.version``.
    """
    entries = list(described)
    return {
        "swagger": "2.0",
        "info": {"title": "Kubernetes", "version": version},
        "paths": _paths(entries, _operation_v2, _parameter_v2),
        "definitions": definitions_v2(entries, custom_schema),
        "securityDefinitions": _SECURITY,
        "security": [{"BearerToken": []}],
    }


def _paths(entries: Iterable[DescribedResource], operation: Any, parameter: Any) -> JSONObject:
    paths: JSONObject = {}
    for entry in entries:
        for item in operations(entry):
            checkpoint()
            node = paths.setdefault(item.path, {})
            node[item.method] = operation(item)
            if item.path_parameters and "parameters" not in node:
                node["parameters"] = [parameter(path_parameter) for path_parameter in item.path_parameters]
    return dict(sorted(paths.items()))


def _base(item: Operation) -> JSONObject:
    kind = {"group": item.kind.group, "kind": item.kind.kind, "version": item.kind.version}
    return {
        "tags": [item.tag],
        "description": item.description,
        "operationId": item.id,
        "x-kubernetes-action": item.action,
        "x-kubernetes-group-version-kind": kind,
    }


def _operation_v3(item: Operation) -> JSONObject:
    operation = _base(item)
    if item.parameters:
        operation["parameters"] = list(map(_parameter_v3, item.parameters))
    if item.body:
        schema = {"schema": {"$ref": f"#/components/schemas/{item.body}"}}
        operation["requestBody"] = {"content": dict.fromkeys(item.body_types, schema)}
    content: JSONObject = {"schema": {"$ref": f"#/components/schemas/{item.result}"}} if item.result else {}
    types = _JSON_TYPES if item.result else ("*/*",)
    operation["responses"] = {
        str(code): {"description": _REASONS[code], "content": dict.fromkeys(types, content)} for code in item.codes
    } | {"401": {"description": "Unauthorized"}}
    return operation


@lru_cache(maxsize=64)  # a few parameters recur in every resource
def _parameter_v3(parameter: Parameter) -> JSONObject:
    rendered: JSONObject = {
        "name": parameter.name,
        "in": parameter.place,
        "description": parameter.description,
        "schema": {"type": parameter.type, "uniqueItems": True},
    }
    return rendered | ({"required": True} if parameter.place == "path" else {})


def _operation_v2(item: Operation) -> JSONObject:
    operation = _base(item)
    consumes = item.body_types if item.body else ("*/*",)
    operation |= {"schemes": ["https"], "consumes": list(consumes), "produces": list(_JSON_TYPES)}
    parameters = [_parameter_v2(parameter) for parameter in item.parameters]
    if item.body:
        schema = {"$ref": f"#/definitions/{item.body}"}
        parameters.insert(0, {"name": "body", "in": "body", "schema": schema})
    if parameters:
        operation["parameters"] = parameters
    schema_of = {"schema": {"$ref": f"#/definitions/{item.result}"}} if item.result else {"schema": {"type": "string"}}
    operation["responses"] = {str(code): {"description": _REASONS[code]} | schema_of for code in item.codes} | {
        "401": {"description": "Unauthorized"}
    }
    return operation


def _parameter_v2(parameter: Parameter) -> JSONObject:
    rendered: JSONObject = {
        "name": parameter.name,
        "in": parameter.place,
        "description": parameter.description,
        "type": parameter.type,
        "uniqueItems": True,
    }
    return rendered | ({"required": True} if parameter.place == "path" else {})
