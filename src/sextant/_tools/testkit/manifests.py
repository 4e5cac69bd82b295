"""Applying manifests to a test cluster."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.apply.applier import FIRST_KINDS, Applier, resource_type_of
from sextant._shared.kube.client.apply.manifests import Manifest, ManifestError
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.warnings import WarningReporter, print_warning
from sextant._systems.kubernetes.apiserver.crd.definition import ESTABLISHED, has_condition

FIELD_MANAGER = "sextant"
_ESTABLISHING_SECONDS = 30.0
_STAND_IN_KINDS = ("Certificate", "Issuer", "ClusterIssuer")
_STAND_IN_HINT = "a simulated cluster serves it with --cert-manager, or in Python with cert_manager=True"


async def apply_manifests(
    client: RestClient, manifests: Sequence[Manifest], *, warn: Callable[[str], None] = print_warning
) -> None:
    """Apply namespaces and CRDs, then the other objects in their order. They may be exports of another cluster.

    ``warn`` is given each distinct warning of the server about them.

    Raises:
        ManifestError: the API server refused an object, or does not know its kind.

    """
    discovery = Discovery(client)
    client = replace(client, transport=WarningReporter(client.transport, warn))
    for manifest in sorted(manifests, key=lambda manifest: manifest.obj["kind"] not in FIRST_KINDS):
        try:
            await apply_object(client, discovery, manifest.obj, FIELD_MANAGER)
        except SextantError as error:
            raise ManifestError(f'{manifest.source}: {manifest.obj["kind"]} "{manifest.name}": {error}') from error


async def apply_object(client: RestClient, discovery: Discovery, obj: JSONObject, field_manager: str) -> JSONObject:
    """Apply an object, by default in the namespace ``default``, and return it. A CRD is served on return."""
    try:
        resource = (await discovery.resource_of(obj)).type
    except UnknownResourceError as error:
        if obj.get("apiVersion") == "cert-manager.io/v1" and obj.get("kind") in _STAND_IN_KINDS:
            raise UnknownResourceError(f"{error}; {_STAND_IN_HINT}") from error
        raise
    live = await Applier(client, discovery, field_manager).apply(resource, obj)
    return await _served(client, discovery, live) if resource == CUSTOMRESOURCEDEFINITIONS else live


async def _served(client: RestClient, discovery: Discovery, crd: JSONObject) -> JSONObject:
    """Wait until a CRD is established and, a moment later, its versions are in discovery. Return its last state."""
    patience = Patience(client.clock, _ESTABLISHING_SECONDS, interval=0.005)
    while not has_condition(crd, ESTABLISHED):
        failure = SextantError(f"definition {meta.name(crd)} is not established: {crd.get('status')}")
        await patience.sleep_or_raise(failure)
        crd = await client.get(CUSTOMRESOURCEDEFINITIONS, meta.name(crd))
    spec = crd["spec"]
    for version in (version["name"] for version in spec["versions"] if version["served"]):
        defined = {"apiVersion": f"{spec['group']}/{version}", "kind": spec["names"]["kind"]}
        await resource_type_of(discovery, defined, client.clock, may_appear=True)
    return crd
