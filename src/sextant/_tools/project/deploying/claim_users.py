"""Finds the workloads and pods that mount a volume claim, so that it is not deleted under them."""

from http import HTTPStatus

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CRONJOBS, DAEMONSETS, DEPLOYMENTS, JOBS, PODS, STATEFULSETS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.manifests.workloads import describe
from sextant._tools.project.workloads.volumes import claims_of

_USERS = (DEPLOYMENTS, STATEFULSETS, DAEMONSETS, CRONJOBS, JOBS, PODS)
"""Owners come before what they own, as they are the better name for a message."""


async def find_user(client: RestClient, discovery: Discovery, claim: JSONObject) -> str:
    """Name an object that mounts a claim and is not about to go, such as ``deployment/db``; "" if there is none.

    A workload counts even while it has no pod. The kinds that the user may not list are left out.
    """
    for resource in _USERS:
        listed: list[JSONObject] = []
        with suppress_status(HTTPStatus.FORBIDDEN):
            listed = (await client.list(resource, meta.namespace(claim)))["items"] or []
        for obj in ({**item, "apiVersion": resource.api_version, "kind": resource.kind} for item in listed):
            template = pod_template(obj)
            if template and meta.name(claim) in claims_of(template) and await _stays(client, discovery, obj):
                return describe(obj)
    return ""


async def _stays(client: RestClient, discovery: Discovery, obj: JSONObject) -> bool:
    """Whether an object stays: neither it nor a controller above it is deleted. An unreadable controller stays."""
    seen = set()
    while not meta.deletion_timestamp(obj):
        seen.add(meta.uid(obj))
        reference = next((owner for owner in meta.owner_references(obj) if owner.get("controller")), None)
        if reference is None or reference["uid"] in seen:
            return True
        try:
            resource = (await discovery.resource_of(reference)).type
            owner = await find(client, resource, reference["name"], meta.namespace(obj) if resource.namespaced else "")
        except UnknownResourceError:
            return True
        except StatusError as error:
            if error.code != HTTPStatus.FORBIDDEN:
                raise
            return True
        if owner is None or meta.uid(owner) != reference["uid"]:
            return False
        obj = owner
    return False
