"""Applying manifests to a test cluster."""

from collections.abc import Sequence

from sextant.apimachinery import meta
from sextant.apiserver.crd.definition import ESTABLISHED, has_condition
from sextant.client.discovery import Discovery
from sextant.client.resources import CUSTOMRESOURCEDEFINITIONS
from sextant.client.rest import RestClient
from sextant.cluster.applying import FIRST_KINDS, resource_type_of
from sextant.cluster.manifests import Manifest, ManifestError
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject

FIELD_MANAGER = "sextant"
_SERVER_FIELDS = ("resourceVersion", "uid", "managedFields", "creationTimestamp", "generation")
_ESTABLISHING_SECONDS = 30.0


async def apply_manifests(client: RestClient, manifests: Sequence[Manifest]) -> None:
    """Apply namespaces and CRDs, then the other objects in their order. They may be exports of another cluster.

    Raises:
        ManifestError: the API server refused an object, or does not know its kind.

    """
    discovery = Discovery(client)
    for manifest in sorted(manifests, key=lambda manifest: manifest.obj["kind"] not in FIRST_KINDS):
        metadata = {name: value for name, value in manifest.obj["metadata"].items() if name not in _SERVER_FIELDS}
        try:
            await apply_object(client, discovery, manifest.obj | {"metadata": metadata}, FIELD_MANAGER)
        except SextantError as error:
            raise ManifestError(f'{manifest.source}: {manifest.obj["kind"]} "{manifest.name}": {error}') from error


async def apply_object(client: RestClient, discovery: Discovery, obj: JSONObject, field_manager: str) -> JSONObject:
    """Apply an object, by default in the namespace ``default``, and return it. A CRD is served on return."""
    resource = (await discovery.resource_of(obj)).type
    metadata = {name: value for name, value in meta.metadata(obj).items() if name != "namespace"}
    if resource.namespaced:
        metadata["namespace"] = meta.namespace(obj) or "default"
    live = await client.apply(resource, obj | {"metadata": metadata}, field_manager=field_manager, force=True)
    return await _served(client, discovery, live) if resource == CUSTOMRESOURCEDEFINITIONS else live


async def _served(client: RestClient, discovery: Discovery, crd: JSONObject) -> JSONObject:
    """Wait until a CRD is established and, a moment later, its versions are in discovery. Return its last state."""
    end = client.clock.monotonic() + _ESTABLISHING_SECONDS
    while not has_condition(crd, ESTABLISHED):
        if client.clock.monotonic() > end:
            raise SextantError(f"definition {meta.name(crd)} is not established: {crd.get('status')}")
        await client.clock.sleep(0.005)
        crd = await client.get(CUSTOMRESOURCEDEFINITIONS, meta.name(crd))
    spec = crd["spec"]
    for version in (version["name"] for version in spec["versions"] if version["served"]):
        defined = {"apiVersion": f"{spec['group']}/{version}", "kind": spec["names"]["kind"]}
        await resource_type_of(discovery, defined, client.clock, may_appear=True)
    return crd
