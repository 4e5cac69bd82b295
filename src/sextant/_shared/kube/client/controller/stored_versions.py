"""Retires the old stored versions of a custom resource, so that its definition may drop them.

Upstream counterpart: kube-storage-version-migrator.
"""

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.controller.live_definitions import served_resource
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection


class MigrationError(SextantError):
    """Not all objects are known to be in the storage version. The definition's ``storedVersions`` are unchanged."""


async def migrate(client: RestClient, definition: JSONObject) -> str:
    """Store each object of a kind in its storage version, then make that the only one of ``storedVersions``.

    Returns a line that says what was done. It is safe to repeat, and to run while others write.

    Raises:
        MigrationError: the cluster's definition has another storage version, or an object could not be written.

    """
    name, version = meta.name(definition), _storage_version(definition)
    installed = await _installed(client, name, version)
    retired = [stored for stored in installed["status"]["storedVersions"] if stored != version]
    if not retired:
        return f"{name}: only {version} is stored"
    resource = served_resource(installed)
    if resource is None:
        raise MigrationError(f"no version of {name} is served, so its objects cannot be stored again: serve one")
    count = await _rewrite_objects(client, resource)
    latest = await _installed(client, name, version)
    precondition = {"resourceVersion": latest["metadata"]["resourceVersion"]}
    patch = {"metadata": precondition, "status": {"storedVersions": [version]}}
    await client.patch(CUSTOMRESOURCEDEFINITIONS, name, patch, subresource="status")
    return f"{name}: stored {count} object{'s' * (count != 1)} as {version}; retired {', '.join(retired)}"


async def _installed(client: RestClient, name: str, version: str) -> JSONObject:
    """Return the cluster's definition, whose storage version must be ``version``."""
    installed = await client.get(CUSTOMRESOURCEDEFINITIONS, name)
    if (actual := _storage_version(installed)) != version:
        raise MigrationError(f"the cluster stores {name} as {actual}, not {version}: install this release's CRDs first")
    return installed


async def _rewrite_objects(client: RestClient, resource: ResourceType) -> int:
    """Send an empty patch to each object, which makes the API server store it again, and return their number."""
    places: list[tuple[str, str]] = []
    async for page in client.list_pages(resource, selection=Selection(metadata_only=True)):
        places += [(meta.name(obj), meta.namespace(obj)) for obj in page.get("items") or ()]
    for name, namespace in places:
        try:
            await client.patch(resource, name, {}, namespace)
        except StatusError as error:
            is_deleted = error.code == 404 and error.details.get("name") == name
            if not is_deleted:
                subject = f"{resource.kind} {namespace}/{name}" if namespace else f"{resource.kind} {name}"
                raise MigrationError(f"{subject} cannot be stored again: {error}; mend it and repeat") from error
    return len(places)


def _storage_version(definition: JSONObject) -> str:
    return next(str(version["name"]) for version in definition["spec"]["versions"] if version["storage"])
