"""Type-checks a ValidatingAdmissionPolicy against the kinds it matches, and writes warnings to its status."""

import asyncio
import itertools
import logging
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.cel import CompileError, type_of_schema
from sextant._shared.kube.apimachinery.cel.types import Type
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.kinds import schemas
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.admission.matching import GROUP
from sextant._systems.kubernetes.apiserver.cache.collection import Spawn
from sextant._systems.kubernetes.apiserver.objects.contract import ResourceStore, WatchEvent, WriteOptions
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant._systems.kubernetes.apiserver.openapi.definitions import CustomSchema
from sextant._systems.kubernetes.apiserver.openapi.operations import META
from sextant._systems.kubernetes.apiserver.policies.compiled import CompiledPolicy

_KINDS_CHECKED = 10
_OPTIONS = WriteOptions(field_manager="validatingadmissionpolicy-status")
_log = logging.getLogger("sextant.apiserver.policies")


class TypeCheckingController:
    """The type-checking controller. Warnings do not affect admission, and wildcard matches are not checked."""

    def __init__(self, registry: ResourceRegistry, custom_schema: CustomSchema) -> None:
        self._registry = registry
        self._custom_schema = custom_schema
        self._due: asyncio.Queue[str] = asyncio.Queue()

    async def start(self, spawn: Spawn) -> None:
        store = self._registry.store_of(GROUP, "validatingadmissionpolicies")
        await store.observe(self._observe, with_old=False)
        spawn(self._run(store), "type checks of policies")

    async def _run(self, store: ResourceStore) -> None:
        while name := await self._due.get():
            try:
                await store.update("", name, self._checked, subresource="status", options=_OPTIONS)
            except (StatusError, StoreError) as error:
                _log.info("the status of policy %s could not be written: %s", name, error)

    def _observe(self, event: WatchEvent) -> None:
        observed = (event.object.get("status") or {}).get("observedGeneration", 0)
        if event.type != "DELETED" and observed < meta.generation(event.object):
            self._due.put_nowait(meta.name(event.object))

    async def _checked(self, policy: JSONObject | None) -> JSONObject:
        assert policy is not None
        texts: dict[str, str] = {}
        for kind in itertools.islice(self._kinds(policy.get("spec") or {}), _KINDS_CHECKED):
            for place, error in _mismatches(
                CompiledPolicy(policy, dict.fromkeys(("object", "oldObject"), self._type(kind)))
            ):
                resource = kind.resource
                texts[place] = (
                    f"{texts.get(place, '')}{resource.group}/{resource.version}, Kind={resource.kind}: {error}\n"
                )
        warnings = [{"fieldRef": place, "warning": text} for place, text in texts.items()]
        found = {"expressionWarnings": warnings} if warnings else {}
        policy.setdefault("status", {}).update(observedGeneration=meta.generation(policy), typeChecking=found)
        return policy

    def _kinds(self, spec: JSONObject) -> Iterator[RegisteredResource]:
        rules, lists = (
            (spec.get("matchConstraints") or {}).get("resourceRules") or (),
            ("apiGroups", "apiVersions", "resources"),
        )
        for kind in self._registry.all():
            if any(all(part in rule.get(key, ()) for part, key in zip(kind.key, lists, strict=True)) for rule in rules):
                yield kind

    def _type(self, kind: RegisteredResource) -> Type:
        schema = self._custom_schema(kind.resource) or {"$ref": schemas.REF_PREFIX + kind.resource.schema}
        text, metadata = {"type": "string"}, {"$ref": f"{schemas.REF_PREFIX}{META}.ObjectMeta"}
        properties = {**schema.get("properties", {}), "apiVersion": text, "kind": text, "metadata": metadata}
        return type_of_schema(_inlined({**schema, "properties": properties}, ()))


def _mismatches(policy: CompiledPolicy) -> Iterator[tuple[str, CompileError]]:
    for position, rule in enumerate(policy.spec.get("validations") or ()):
        for key in filter(rule.get, ("expression", "messageExpression")):
            try:
                policy.program(rule[key])
            except CompileError as error:
                yield f"spec.validations[{position}].{key}", error


def _inlined(schema: JSONObject, within: tuple[str, ...]) -> JSONObject:
    """Return an OpenAPI schema with each ``$ref`` replaced by its target.

    ``within`` holds the references being expanded. A recursive one becomes the empty schema, which accepts any value.
    """
    if reference := (schema.get("allOf") or [schema])[0].get("$ref"):
        return {} if reference in within else _inlined(schemas.resolve(reference), (*within, reference))
    below = {
        key: _inlined(schema[key], within)
        for key in ("items", "additionalProperties")
        if isinstance(schema.get(key), dict)
    }
    properties = {name: _inlined(one, within) for name, one in (schema.get("properties") or {}).items()}
    return {**schema, **below, "properties": properties}
