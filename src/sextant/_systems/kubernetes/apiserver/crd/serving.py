"""Builds the registered resources of an established CRD."""

import zlib
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import msgspec
import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError
from sextant._shared.kube.apimachinery.gvk import format_api_version, version_priority_key
from sextant._shared.kube.apimachinery.jsonpath import find
from sextant._shared.kube.apimachinery.schema import Schema, compile_schema, resource_schema
from sextant._shared.kube.kinds import schemas, tekton
from sextant._shared.kube.kinds.kinds import Resource, Subresource
from sextant._shared.kube.kinds.strategies import CustomResourceStrategy
from sextant._shared.kube.kinds.versions.profile import Quirk
from sextant._systems.kubernetes.apiserver.crd import definition
from sextant._systems.kubernetes.apiserver.crd.columns import CustomColumns
from sextant._systems.kubernetes.apiserver.crd.conversion import WebhookConverter
from sextant._systems.kubernetes.apiserver.crd.ratcheting import ratcheted
from sextant._systems.kubernetes.apiserver.crd.rules import RuleNode, check, compile_rules
from sextant._systems.kubernetes.apiserver.objects.builder import ResourceBuilder
from sextant._systems.kubernetes.apiserver.objects.conversions import Conversions
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.persistence.versionview import Converter
from sextant._systems.kubernetes.apiserver.webhooks.calls import WebhookClient

_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")
_SUBRESOURCE_VERBS = ("get", "patch", "update")
_DECOMPRESSED_AT_ONCE_BYTES = 64 * 1024
_MAX_REPLICAS = 2**31 - 1
_MEMBERS = msgspec.json.Decoder(dict[str, msgspec.Raw] | None)
_OBJECT_META = {"$ref": f"{schemas.REF_PREFIX}io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"}


class CustomStrategy(CustomResourceStrategy):
    """The REST strategy of a custom resource: the generic behaviour plus its selectable fields and scale paths."""

    def __init__(self, version: JSONObject, *, namespaced: bool, has_status: bool) -> None:
        super().__init__(namespaced=namespaced, has_status=has_status)
        self._selectable = [item["jsonPath"] for item in version.get("selectableFields") or []]
        self._scale = scale_paths(version) or {}

    def check(self, obj: JSONObject) -> list[FieldError]:
        return self._check_replicas(obj, "specReplicasPath") + self._check_replicas(obj, "statusReplicasPath")

    def validate_status_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        errors, inherited = (self._check_replicas(obj, "statusReplicasPath") for obj in (new, old))
        return super().validate_status_update(new, old) + ([] if errors == inherited else errors)

    def _check_replicas(self, obj: JSONObject, key: str) -> list[FieldError]:
        path = self._scale.get(key)
        if not path:
            return []
        return [error for count in find(path, obj) for error in _replica_errors(path, count)]

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {path.removeprefix("."): _text(find(path, obj)) for path in self._selectable}


def _replica_errors(path: str, count: object) -> Iterator[FieldError]:
    if count is None:
        yield field.invalid(path, 0, f"{path} accessor error: <nil> is of the type <nil>, expected int64")
    elif not isinstance(count, int) or count < 0:
        yield field.invalid(path, count, "should be a non-negative integer")
    elif count > _MAX_REPLICAS:
        yield field.invalid(path, count, f"should be less than or equal to {_MAX_REPLICAS}")


def _text(found: list[Any]) -> str:
    if not found or found[0] is None:
        return ""
    value = found[0]
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value)


def _members(text: bytearray | msgspec.Raw) -> dict[str, msgspec.Raw]:
    """Split the JSON of an object into its members, without parsing them."""
    return _MEMBERS.decode(text) or {}


class CompiledVersion:
    """The schema of one CRD version. It is kept compressed and compiled on first use, as most are never used."""

    def __init__(self, version: JSONObject) -> None:
        self._compressed = zlib.compress(orjson.dumps(definition.schema_of(version)), level=1)
        self._compiled: Schema | None = None
        self._rules: RuleNode | None = None
        self._has_rules = True

    @property
    def raw(self) -> JSONObject:
        """Return a copy of the schema as written in the CRD."""
        schema: JSONObject = orjson.loads(zlib.decompress(self._compressed))
        return schema

    def outline(self) -> JSONObject:
        """Like ``raw``, but the schemas of the properties, nearly all of it, stay JSON text: ``orjson.Fragment``."""
        decompressor, text = zlib.decompressobj(), bytearray()
        rest = self._compressed
        while not decompressor.eof:
            text += decompressor.decompress(rest, _DECOMPRESSED_AT_ONCE_BYTES)
            rest = decompressor.unconsumed_tail
            checkpoint()
        outline: JSONObject = {}
        for keyword, value in _members(text).items():
            checkpoint()
            if keyword == "properties":
                outline[keyword] = {name: orjson.Fragment(bytes(part)) for name, part in _members(value).items()}
            else:
                outline[keyword] = orjson.loads(bytes(value))
        return outline

    def schema(self) -> Schema:
        if self._compiled is None:
            self._compiled = compile_schema(resource_schema(self.raw, _OBJECT_META), schemas.resolve)
        return self._compiled

    def broken_rules(
        self, new: JSONObject, old: JSONObject | None, errors: list[FieldError], *, shows_type: bool = False
    ) -> list[FieldError]:
        """Return all validation errors of a custom resource, given the ``errors`` from its OpenAPI schema.

        On update (``old`` is not None), errors in unchanged fields are dropped. Violations of CEL rules are added.
        """
        if errors and old is not None:
            errors = ratcheted(errors, self.raw, new, old)
        if self._has_rules and self._rules is None:
            self._rules = compile_rules(self.raw)
            self._has_rules = self._rules is not None
        return errors if self._rules is None else errors + check(self._rules, new, old, errors, shows_type=shows_type)

    def read(self, obj: JSONObject) -> bool:
        """Prune and default a stored object in place, according to this version's schema.

        Always returns True, which means that the object may have changed.
        """
        schema = self.schema()
        schema.prune(obj)
        schema.default(obj)
        return True

    def prune(self, obj: JSONObject) -> bool:
        """Like ``read``, but without defaults: those come from the version in which the object was stored."""
        self.schema().prune(obj)
        return True


def compile_versions(crd: JSONObject) -> dict[str, CompiledVersion]:
    """Return the schemas of all versions of a CRD, served or not, by apiVersion."""
    group = definition.group(crd)
    return {format_api_version(group, one["name"]): CompiledVersion(one) for one in definition.versions(crd)}


def _default_as_stored(versions: dict[str, CompiledVersion], obj: JSONObject) -> None:
    if stored := versions.get(obj["apiVersion"]):
        stored.schema().default(obj)


def served_versions(crd: JSONObject) -> list[JSONObject]:
    """Return the entries of a CRD's ``spec.versions`` that have ``served: true``."""
    return [version for version in definition.versions(crd) if version.get("served")]


def resource_of(crd: JSONObject, version: JSONObject) -> Resource:
    """Build the Resource description (names, scope, subresources) of one CRD version."""
    names, name = definition.names(crd), str(version["name"])
    accepted = (crd.get("status") or {}).get("acceptedNames") or names
    subresources = version.get("subresources") or {}
    selectable = (item["jsonPath"].removeprefix(".") for item in version.get("selectableFields") or [])
    namespaced = definition.is_namespaced(crd)
    group, kind = definition.group(crd), str(names["kind"])
    return Resource(
        group=group,
        version=name,
        kind=kind,
        plural=definition.plural(crd),
        singular=str(accepted.get("singular") or kind.lower()),
        short_names=tuple(accepted.get("shortNames") or ()),
        namespaced=namespaced,
        categories=tuple(accepted.get("categories") or ()),
        verbs=_VERBS,
        subresources=tuple(_subresources(subresources, group, name, kind)),
        schema="",
        storage=bool(version.get("storage")),
        field_selectors=("metadata.name", *(("metadata.namespace",) if namespaced else ()), *selectable),
        allow_create_on_update=False,
        allow_unconditional_update=False,
        has_status="status" in subresources,
        list_kind=str(names.get("listKind") or f"{kind}List"),
    )


def _subresources(subresources: JSONObject, group: str, version: str, kind: str) -> Iterator[Subresource]:
    if "scale" in subresources:
        yield Subresource("scale", "autoscaling", "v1", "Scale", _SUBRESOURCE_VERBS)
    if "status" in subresources:
        yield Subresource("status", group, version, kind, _SUBRESOURCE_VERBS)


def needs_reading(crd: JSONObject, version: JSONObject) -> bool:
    """Whether stored objects may need pruning, defaulting or conversion when read in this version.

    False for the only version of a CRD that never changed and has no defaults; its objects are served as stored bytes.
    """
    if len(definition.versions(crd)) > 1 or meta.generation(crd) != 1:
        return True
    return definition.has_defaults(definition.schema_of(version))


def register(
    builder: ResourceBuilder,
    crd: JSONObject,
    version: JSONObject,
    calls: WebhookClient | None = None,
    versions: dict[str, CompiledVersion] | None = None,
) -> tuple[RegisteredResource, CompiledVersion]:
    """Build the RegisteredResource and the compiled schema of one entry of a CRD's ``spec.versions``.

    ``calls`` is the client for the conversion webhook. ``versions`` is the result of `compile_versions`, for sharing
    between calls. The caller adds the resource to the registry.
    """
    resource, versions = resource_of(crd, version), versions or compile_versions(crd)
    compiled = versions[resource.api_version]
    columns = CustomColumns(version.get("additionalPrinterColumns") or [])
    read: Callable[[JSONObject], bool] | None = compiled.prune if needs_reading(crd, version) else None
    converter = _converter(crd, resource, calls)
    by_version = {name: one.schema for name, one in versions.items()}
    registered = builder.custom(
        resource,
        schema=compiled.schema,
        strategy=CustomStrategy(version, namespaced=resource.namespaced, has_status=resource.has_status),
        columns=columns.columns,
        row=columns.row,
        storage_version=format_api_version(resource.group, definition.storage_version(crd)),
        converter=converter,
        conversions=Conversions(by_version, converter.to_version) if isinstance(converter, WebhookConverter) else None,
        read_defaults=read,
        expressions=partial(compiled.broken_rules, shows_type=Quirk.RULE_ERRORS_SHOW_TYPE in builder.quirks),
        stored_defaults=partial(_default_as_stored, versions),
    )
    if (definition.spec(crd).get("conversion") or {}).get("strategy") != "Webhook" and not tekton.is_own_definition(
        crd
    ):
        registered.other_schemas = {name: one.schema for name, one in versions.items() if one is not compiled}
    registered.deprecation = deprecation(crd, version)
    return registered, compiled


def _converter(crd: JSONObject, resource: Resource, calls: WebhookClient | None) -> Converter | None:
    stored = format_api_version(resource.group, definition.storage_version(crd))
    if (resource.api_version, stored) == (tekton.V1BETA1, tekton.V1) and tekton.is_own_definition(crd):
        return tekton.V1Beta1Converter()
    conversion = definition.spec(crd).get("conversion") or {}
    if conversion.get("strategy") != "Webhook" or calls is None:
        return None
    return WebhookConverter(calls, conversion["webhook"], resource.api_version, stored)


def deprecation(crd: JSONObject, version: JSONObject) -> str:
    """Return the deprecation warning of a CRD version, or "" if it is not deprecated.

    It is the version's ``deprecationWarning``, or else a default text that names the version to use.
    """
    if not version.get("deprecated"):
        return ""
    group, kind, name = definition.group(crd), definition.names(crd)["kind"], version["name"]
    if version.get("deprecationWarning"):
        return str(version["deprecationWarning"])
    others = [str(version["name"]) for version in served_versions(crd) if not version.get("deprecated")]
    best = min(others, key=version_priority_key, default=name)
    text = f"{group}/{name} {kind} is deprecated"
    return f"{text}; use {group}/{best} {kind}" if version_priority_key(best) < version_priority_key(name) else text


def scale_paths(version: JSONObject) -> JSONObject | None:
    """Return the JSON paths of a CRD version's scale subresource, or None if it has none."""
    paths: JSONObject | None = (version.get("subresources") or {}).get("scale")
    return paths
