"""Finds the object that an argument ``TYPE/NAME`` stands for."""

from http import HTTPStatus

from sextant.api._containers import DROPPED_ANNOTATION
from sextant.apimachinery import meta
from sextant.apimachinery.status import StatusError, suppress_status
from sextant.cli.kubectl.session import Session
from sextant.client.resources import DEPLOYMENTS, SERVICES, ResourceType
from sextant.foundation.jsonio import JSONObject


async def named_object(session: Session, resource: ResourceType, name: str) -> JSONObject:
    """Get an object. A Compose service that has no Deployment, as in a cluster of 0.4.0, answers with its Service."""
    try:
        return await session.client.get(resource, name, session.namespace)
    except StatusError as error:
        if resource == DEPLOYMENTS and error.code == HTTPStatus.NOT_FOUND:
            with suppress_status(HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
                service = await session.client.get(SERVICES, name, session.namespace)
                if DROPPED_ANNOTATION in meta.annotations(service):
                    return service
        raise
