"""Reads the network flows that the nodes of a Sextant cluster have recorded."""

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.flows import PATH, FlowReport


async def read_flows(client: RestClient, namespace: str | None = None) -> FlowReport | None:
    """Return the calls of the pods in ``namespace``, or of all that the user may list; None on another kind of cluster.

    Raises:
        StatusError: the user may not list the pods of ``namespace``.
        SextantError: the response is no report of flows.

    """
    try:
        response = await client.request("GET", PATH, [("namespace", namespace)] if namespace else [])
    except StatusError as error:
        # To other API servers, the path names a resource that nobody was given a right to.
        if error.code == 404 or (error.code == 403 and 'resource "flows"' in str(error)):
            return None
        raise
    try:
        return msgspec.json.decode(response.body, type=FlowReport)
    except msgspec.DecodeError as error:
        raise SextantError(f"the server's report of flows cannot be decoded: {error}") from error
