"""Schema navigation: a node's type, children and merge markers, as patches, apply and the walkers need them."""

from collections.abc import Callable
from functools import cached_property
from typing import Any, Self

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.protobuf.fields import null_fields

type Resolve = Callable[[str], JSONObject]

_ANNOTATIONS = frozenset({"description", "default"})
_OBJECT_META = {"$ref": "#/components/schemas/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"}


def resource_schema(openapi: JSONObject, metadata: JSONObject) -> JSONObject:
    """Return a custom resource's schema with ``apiVersion``, ``kind`` and the implicit object metadata added.

    ``metadata`` is usually a ``$ref`` to ObjectMeta; restrictions that the schema itself puts on metadata stay.
    """
    properties = openapi.get("properties") or {}
    own = {key: value for key, value in (properties.get("metadata") or {}).items() if key != "type"}
    rules = {"allOf": [{"properties": own["properties"]}]} if own.get("properties") else {}
    text: JSONObject = {"type": "string"}
    implicit = {"apiVersion": text, "kind": text, "metadata": {**metadata, **rules}}
    return {**openapi, "properties": {**properties, **implicit}}


class References[Node]:
    """Resolves the ``$ref`` references of a set of schemas, compiling each target once."""

    def __init__(self, make: Callable[[JSONObject, References[Node]], Node], resolve: Resolve | None) -> None:
        self._make = make
        self._nodes: dict[bytes, Node] = {}
        self._resolve = resolve

    @property
    def can_resolve(self) -> bool:
        return self._resolve is not None

    def node(self, raw: JSONObject) -> Node:
        if "$ref" not in raw:
            return self._make(raw, self)
        beside = {key: value for key, value in raw.items() if key not in _ANNOTATIONS}
        identity = orjson.dumps(beside, option=orjson.OPT_SORT_KEYS)
        found = self._nodes.get(identity)
        if found is None:
            found = self._nodes[identity] = self._make(beside, self)
        return found

    def resolve(self, raw: JSONObject) -> JSONObject:
        """Resolve ``$ref``, with sibling keys taking precedence.

        OpenAPI v3's single-reference ``allOf`` is unwrapped.
        """
        for _ in range(8):
            wrapped = raw.get("allOf")
            if "$ref" not in raw and isinstance(wrapped, list) and len(wrapped) == 1 and "$ref" in wrapped[0]:
                raw = {**{key: value for key, value in raw.items() if key != "allOf"}, **wrapped[0]}
            if "$ref" not in raw:
                break
            if self._resolve is None:
                raise ValueError(f"schema references not supported: {raw['$ref']}")
            raw = {**self._resolve(raw["$ref"]), **{key: value for key, value in raw.items() if key != "$ref"}}
        return raw


class SchemaNode:
    """A node of an OpenAPI schema, with accessors for its type, children and Kubernetes extensions."""

    # The compiled walkers, which parents call on their children; Schema builds them on first use.
    validator: cached_property[Callable[[Any], Any]]
    defaulter: cached_property[Callable[[Any], Any]]
    decoder: cached_property[Callable[[Any], Any]]
    type_finder: cached_property[Callable[[Any], Any]]
    inner_pruner: cached_property[Callable[[Any], Any]]
    inner_unknown_finder: cached_property[Callable[[Any], Any]]

    def __init__(self, raw: JSONObject, references: References[Self]) -> None:
        self._raw = raw
        self._references: References[Self] = references

    def __repr__(self) -> str:
        return f"<Schema {self.type_name or self.kind_of or 'any'}>"

    @cached_property
    def node(self) -> JSONObject:
        """Return this node's schema as a dict, with its own ``$ref`` resolved but not those of its children."""
        return self._references.resolve(self._raw)

    @cached_property
    def type_name(self) -> str:
        """Return the type name in this node's ``$ref``, such as ``PodSpec``, or "" if it is not a reference."""
        return str(self._raw.get("$ref", "")).rpartition("/")[2].rpartition(".")[2]

    @cached_property
    def null_fields(self) -> tuple[str, ...]:
        """Return the fields of a built-in struct that are null in Kubernetes where they are absent here."""
        names = null_fields(self._raw["$ref"].rpartition("/")[2]) if self.type_name else ()
        return tuple(name for name in names if name in self.properties)

    @cached_property
    def struct_fields(self) -> dict[str, Self]:
        """Return the fields of a built-in struct that hold another, or a list of them, each with that one's schema."""
        held = {name: child.items or child for name, child in self.properties.items()} if self.type_name else {}
        return {name: struct for name, struct in held.items() if struct.type_name}

    @cached_property
    def kind_of(self) -> str:
        """Return the JSON type (``object array string integer number boolean``), or "" if any value is allowed."""
        found = self.node.get("type")
        if isinstance(found, list):
            found = next((item for item in found if item != "null"), "")
        if found:
            return str(found)
        if self.is_int_or_string:
            return ""
        if "properties" in self.node or isinstance(self.node.get("additionalProperties"), dict):
            return "object"
        return "array" if "items" in self.node else ""

    @cached_property
    def properties(self) -> dict[str, Self]:
        found = self.node.get("properties") or {}
        if self.is_embedded_resource and self._references.can_resolve:
            found = resource_schema(self.node, _OBJECT_META)["properties"]
        return {key: self._references.node(raw) for key, raw in found.items()}

    @cached_property
    def items(self) -> Self | None:
        found = self.node.get("items")
        return self._references.node(found) if isinstance(found, dict) else None

    @cached_property
    def additional(self) -> Self | None:
        found = self.node.get("additionalProperties")
        return self._references.node(found) if isinstance(found, dict) else None

    def child(self, key: str) -> Self | None:
        """Return the schema of one field of an object, or ``None`` when it is not known."""
        return self.properties.get(key) or self.additional

    def derived(self, raw: JSONObject) -> Self:
        """Return the node for a subschema, such as an ``allOf`` branch. It shares this node's reference resolver."""
        return self._references.node(raw)

    @cached_property
    def list_type(self) -> str:
        """Return ``atomic``, ``set`` or ``map``.

        Without x-kubernetes-list-type, it is deduced from the patch strategy.
        """
        found = self.node.get("x-kubernetes-list-type")
        if found:
            return str(found)
        if "merge" in self.patch_strategy:
            return "map" if self.patch_merge_key else "set"
        return "atomic"

    @cached_property
    def list_map_keys(self) -> tuple[str, ...]:
        found = self.node.get("x-kubernetes-list-map-keys")
        if found:
            return tuple(found)
        return (self.patch_merge_key,) if self.list_type == "map" and self.patch_merge_key else ()

    @cached_property
    def map_type(self) -> str:
        """Return the x-kubernetes-map-type: ``granular`` or ``atomic``. A RawExtension is atomic."""
        return str(
            self.node.get("x-kubernetes-map-type") or ("atomic" if self.type_name == "RawExtension" else "granular")
        )

    @cached_property
    def patch_strategy(self) -> frozenset[str]:
        """Return the x-kubernetes-patch-strategy values: any of ``merge``, ``replace`` and ``retainKeys``."""
        return frozenset(part for part in str(self.node.get("x-kubernetes-patch-strategy") or "").split(",") if part)

    @cached_property
    def patch_merge_key(self) -> str:
        return str(self.node.get("x-kubernetes-patch-merge-key") or "")

    @cached_property
    def preserves_unknown(self) -> bool:
        """Whether the node sets x-kubernetes-preserve-unknown-fields, so that unknown fields are not pruned."""
        return bool(self.node.get("x-kubernetes-preserve-unknown-fields"))

    @cached_property
    def is_embedded_resource(self) -> bool:
        return bool(self.node.get("x-kubernetes-embedded-resource"))

    @cached_property
    def is_int_or_string(self) -> bool:
        return bool(self.node.get("x-kubernetes-int-or-string")) or self.node.get("format") == "int-or-string"

    @property
    def format(self) -> str:
        return str(self.node.get("format") or "")

    @property
    def is_nullable(self) -> bool:
        found = self.node.get("type")
        return bool(self.node.get("nullable")) or (isinstance(found, list) and "null" in found)

    @property
    def has_default(self) -> bool:
        return self.node.get("default") is not None
