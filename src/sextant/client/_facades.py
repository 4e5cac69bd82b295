"""Deletes the facades of Compose services. See ``api._facades``."""

from http import HTTPStatus

from sextant.api._containers import FACADE_LABEL
from sextant.api._facades import WITHHELD_NAME, WITHHELD_NAMESPACE
from sextant.apimachinery import meta
from sextant.apimachinery.status import suppress_status
from sextant.client.resources import CONFIGMAPS, DEPLOYMENTS, JOBS, SERVICES
from sextant.client.rest import DeleteOptions, RestClient, Selection

FACADE_TYPES = {resource.kind: resource for resource in (DEPLOYMENTS, JOBS, SERVICES)}
_SETTLING_SECONDS = 0.5


async def delete_facades(client: RestClient, namespace: str, selector: str) -> None:
    """Delete the facades that a label selector chooses. The controller makes those of a remaining service again."""
    for resource in FACADE_TYPES.values():
        listed = await client.list(resource, namespace, selection=Selection(labels=selector))
        for facade in listed["items"] or ():
            options = DeleteOptions("Background", uid=meta.uid(facade))
            with suppress_status(HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                await client.delete(resource, meta.name(facade), meta.namespace(facade), options=options)


async def withhold_facades(client: RestClient) -> None:
    """Delete all facades, and keep the controller from making any for ten minutes, or until it starts again.

    An earlier release must not find them: it would apply a service's real workload onto its facade.
    """
    with suppress_status(HTTPStatus.NOT_FOUND):
        await client.delete(CONFIGMAPS, WITHHELD_NAME, WITHHELD_NAMESPACE)
    marker = {"metadata": {"name": WITHHELD_NAME}, "data": {"sextant-version": "1"}}
    await client.create(CONFIGMAPS, marker, WITHHELD_NAMESPACE)
    await client.clock.sleep(_SETTLING_SECONDS)  # the controller may be creating one
    await delete_facades(client, "", FACADE_LABEL)
