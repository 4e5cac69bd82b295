"""Objects of a write in the versions that others want to see them in."""

from collections.abc import Iterator

from sextant.apiserver.objects.resources import RegisteredResource, ResourceRegistry
from sextant.apiserver.persistence.encoded import Stored
from sextant.foundation.jsonio import JSONObject


class Versions:
    """The versions in which one resource is served."""

    def __init__(self, registry: ResourceRegistry) -> None:
        self._registry = registry

    def others(self, registered: RegisteredResource) -> Iterator[RegisteredResource]:
        """The same resource in its other served versions."""
        group, version, plural = registered.key
        for sibling in self._registry.all():
            if sibling.key[0] == group and sibling.key[2] == plural and sibling.key[1] != version:
                yield sibling

    async def convert(
        self, obj: JSONObject | None, source: RegisteredResource, target: RegisteredResource
    ) -> JSONObject | None:
        """Return the object as ``target`` shows it; the same object where that is its version."""
        if obj is None or source is target or obj.get("kind") != source.resource.kind:
            return obj
        value = await source.store.view.dump(obj, source.store.kind.storage_version)
        converted = await target.store.view.load(Stored(b"", 0, value))
        if (revision := obj.get("metadata", {}).get("resourceVersion")) is None:
            converted["metadata"].pop("resourceVersion", None)
        else:
            converted["metadata"]["resourceVersion"] = revision
        return converted
