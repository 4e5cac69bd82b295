"""Reads and controls the containers of Docker's engine through the API server of a Sextant cluster."""

from urllib.parse import quote

import msgspec

from sextant._shared.kube.apimachinery.status import StatusError, failure
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_inventory import GROUP, Container, Containers, DiskUsage, path_of


async def read_containers(client: RestClient, namespace: str) -> Containers:
    """Return the containers of a namespace, or with "" of all. Another kind of cluster has none.

    Raises:
        StatusError: the user may not list the pods there.

    """
    return await _read(client, "containers", namespace, Containers) or Containers()


async def read_disk_usage(client: RestClient, namespace: str) -> DiskUsage | None:
    """Return as much as the user may know of what takes room on the nodes; None on another kind of cluster."""
    return await _read(client, "diskusage", namespace, DiskUsage)


async def control_container(client: RestClient, container: Container, action: str) -> None:
    """Start, stop, restart or remove a container, and return once that is done."""
    path = f"{path_of('containers', container.namespace)}/{container.id}"
    await (client.request("DELETE", path) if action == "remove" else client.request("POST", f"{path}/{action}"))


async def _read[Report](client: RestClient, resource: str, namespace: str, report: type[Report]) -> Report | None:
    try:
        response = await client.request("GET", path_of(resource, quote(namespace, safe="")))
    except StatusError as error:
        # To other API servers, the path names a resource that nobody was given a right to.
        if error.code == 404 or (error.code == 403 and f'API group "{GROUP}"' in str(error)):
            return None
        raise
    try:
        return msgspec.json.decode(response.body, type=report)
    except msgspec.DecodeError as error:
        raise failure(502, "InternalError", f"the server's list of {resource} cannot be decoded: {error}") from error
