"""Reads the change history of a Sextant API server."""

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.changes import PATH, ChangeList


async def list_changes(client: RestClient, since: float = 0, **parameters: str | int) -> ChangeList | None:
    """Return the records from the Unix time ``since`` on, or None if the server keeps no history.

    ``parameters`` are those of the query, as in ``docs/format/control-plane.md``; empty and false ones are left out.

    Raises:
        StatusError: the user may not read the kind or the object that is named, or the archive is unavailable.
        SextantError: the response is no list of changes.

    """
    query = [(name, str(value)) for name, value in parameters.items() if value]
    try:
        response = await client.request("GET", PATH, [("since", meta.rfc3339_micro(max(since, 0))), *query])
    except StatusError as error:
        # To a server without a history, the path names a resource that nobody was given a right to.
        if error.code == 404 or (error.code == 403 and 'resource "changes"' in str(error)):
            return None
        raise
    try:
        return msgspec.json.decode(response.body, type=ChangeList)
    except msgspec.DecodeError as error:
        raise SextantError(f"the server's history of changes cannot be decoded: {error}") from error
