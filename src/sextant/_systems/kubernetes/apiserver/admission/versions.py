"""Conversion of admitted objects to the API version that a webhook or policy matches."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject


class VersionConverter:
    """Finds a resource's versions and converts objects between them."""

    def __init__(self, registry: ResourceRegistry) -> None:
        self._registry = registry

    def others(self, registered: RegisteredResource) -> Iterator[RegisteredResource]:
        """Yield the other API versions of a resource, first those that are served."""
        group, version, plural = registered.key
        for sibling in self._registry.all():
            if sibling.key[0] == group and sibling.key[2] == plural and sibling.key[1] != version:
                yield sibling
        yield from registered.unserved_versions

    async def convert(
        self, obj: JSONObject | None, source: RegisteredResource, target: RegisteredResource
    ) -> JSONObject | None:
        """Convert an object from the resource version ``source`` to ``target``.

        ``obj`` is returned as is if it is None, the versions are the same, or it is of another kind (such as a Scale).
        """
        if obj is None or source is target or obj.get("kind") != source.resource.kind:
            return obj
        value = await source.store.view.dump(obj, source.store.kind.storage_version)
        converted = await target.store.view.load(StoredObject(b"", 0, value))
        if (revision := obj.get("metadata", {}).get("resourceVersion")) is None:
            converted["metadata"].pop("resourceVersion", None)
        else:
            converted["metadata"]["resourceVersion"] = revision
        return converted
