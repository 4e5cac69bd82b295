"""Resolves the parameter objects (``params`` in CEL) that a binding passes to its admission policy."""

from collections.abc import Sequence

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry


class ConfigurationError(SextantError):
    """A policy or its binding is misconfigured."""


class ParamResolver:
    """Resolves a binding's paramRef among all served resources."""

    def __init__(self, registry: ResourceRegistry, live: ObjectLister) -> None:
        self._registry = registry
        self._live = live

    async def of(self, policy: JSONObject, binding: JSONObject, namespace: str) -> Sequence[JSONObject | None]:
        """Return the parameter objects to evaluate the policy with, or a single None if it takes none.

        Raises:
            ConfigurationError: none is found, and parameterNotFoundAction is Deny.

        """
        kind, wanted = policy["spec"].get("paramKind"), binding["spec"].get("paramRef")
        if not kind or not wanted:
            return [None]
        found = await self._found(kind, wanted, namespace)
        if not found and wanted.get("parameterNotFoundAction") == "Deny":
            raise ConfigurationError("no params found for policy binding with `Deny` parameterNotFoundAction")
        return found

    async def _resource(self, api_version: str, kind: str) -> tuple[str, str, bool] | None:
        """Return a kind's group, its plural and whether it is namespaced; None if it is not served."""
        registered = self._registry.by_kind(*parse_api_version(api_version), kind)
        if registered is None:
            return None
        return registered.resource.group, registered.resource.plural, registered.resource.namespaced

    async def _found(self, kind: JSONObject, wanted: JSONObject, namespace: str) -> Sequence[JSONObject]:
        resource = await self._resource(str(kind.get("apiVersion", "")), str(kind.get("kind", "")))
        if resource is None:
            raise ConfigurationError(f"paramKind kind `{kind.get('apiVersion')}, Kind={kind.get('kind')}` not known")
        group, plural, is_namespaced = resource
        place = str(wanted.get("namespace") or "")
        if not is_namespaced:
            if place:
                raise ConfigurationError("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
        elif not place:
            place = namespace
            if not place:
                text = "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
                raise ConfigurationError(text)
        if wanted.get("name"):
            one = await self._live.find(group, plural, place, str(wanted["name"]))
            return [] if one is None else [one]
        selector = selector_from_label_selector(wanted.get("selector"))
        return [obj for obj in await self._live.list(group, plural, place) if selector.matches(meta.labels(obj))]
