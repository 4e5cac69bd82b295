"""Finds the claims whose volumes are bound to another node, where a Compose service has to follow them."""

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.node_affinity import volume_fits_node
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import NODES, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES
from sextant._shared.kube.client.rest import RestClient


async def remote_claims(client: RestClient, names: set[str], namespace: str, node_name: str) -> set[str]:
    """Return the claims among ``names`` that no pod on the node can mount."""
    if not names:
        return set()
    node = await client.get(NODES, node_name)
    remote = set()
    for claim in (await client.list(PERSISTENTVOLUMECLAIMS, namespace))["items"] or ():
        if meta.name(claim) in names and (volume_name := claim["spec"].get("volumeName")):
            volume = await find(client, PERSISTENTVOLUMES, volume_name)
            if volume and not volume_fits_node(volume, node):
                remote.add(meta.name(claim))
    return remote
