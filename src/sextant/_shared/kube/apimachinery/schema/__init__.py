"""Decoding, validation, defaulting and pruning of JSON documents by OpenAPI schemas.

Each schema is compiled to walkers: functions that traverse a document. Nodes are compiled lazily, so an unused schema
costs nothing. Walkers never raise on a JSON value; excessive nesting is reported as an error of the document. Messages
are Kubernetes' own. CEL rules are evaluated elsewhere (`has_cel` detects them). Upstream counterpart:
apiextensions-apiserver's structural schemas, kube-openapi's validator, Go's JSON decoder.
"""

from sextant._shared.kube.apimachinery.schema.decoding import DecodeError
from sextant._shared.kube.apimachinery.schema.node import NestingError, Schema, compile_schema, resource_schema
from sextant._shared.kube.apimachinery.schema.structural import check_structural, has_cel

__all__ = [
    "DecodeError",
    "NestingError",
    "Schema",
    "check_structural",
    "compile_schema",
    "has_cel",
    "resource_schema",
]
