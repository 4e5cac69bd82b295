"""Records on a project's cluster-wide object which other projects use it, so that it is not deleted under them.

Each borrower has a label of its own, so projects that deploy at the same time do not overwrite each other's.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient, WriteOptions

BORROWERS_MANAGER = "sextant-dev-borrower"
_DOMAIN = ".borrower.sextant.dev/"


def borrower_label(project: str, namespace: str) -> str:
    """Return the key of the label that a project puts on what it borrows."""
    return f"{namespace}{_DOMAIN}{project}"


def borrowers(obj: JSONObject, *, except_of: str) -> list[str]:
    """Name the projects that have borrowed an object, such as ``blog in the namespace default``.

    The one with the label ``except_of`` is left out.
    """
    parts = (key.partition(_DOMAIN) for key in sorted(meta.labels(obj)) if key != except_of)
    return [f"{project} in the namespace {namespace}" for namespace, is_borrower, project in parts if is_borrower]


async def borrow(client: RestClient, resource: ResourceType, obj: JSONObject, label: str) -> None:
    """Put a borrower's ``label`` on an object."""
    if label not in meta.labels(obj):
        await _set_label(client, resource, obj, label, "true")


async def give_back(client: RestClient, resource: ResourceType, obj: JSONObject, label: str) -> None:
    """Take a borrower's ``label`` off an object."""
    await _set_label(client, resource, obj, label, None)


async def _set_label(client: RestClient, resource: ResourceType, obj: JSONObject, key: str, value: str | None) -> None:
    patch = {"metadata": {"labels": {key: value}}}
    await client.patch(resource, meta.name(obj), patch, options=WriteOptions(field_manager=BORROWERS_MANAGER))
