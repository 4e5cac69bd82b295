"""Lookup of single objects through the registry, for decisions that need the live state."""

from typing import Protocol

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry


class ObjectLookup(Protocol):
    """Looks up objects by group, plural and key, in any served version."""

    async def find(self, group: str, plural: str, namespace: str, name: str) -> JSONObject | None: ...


class RegistryLookup:
    """An ObjectLookup over all registered resources."""

    def __init__(self, registry: ResourceRegistry) -> None:
        self._registry = registry

    async def find(self, group: str, plural: str, namespace: str, name: str) -> JSONObject | None:
        """The live object, or None when there is none (or its kind is not served)."""
        registered = self._registry.any_version(group, plural)
        if registered is None or not name:
            return None
        with suppress_status(404):
            return await registered.store.get(namespace, name)
        return None
