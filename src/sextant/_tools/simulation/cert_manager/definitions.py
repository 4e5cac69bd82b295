"""Minimal CRDs for cert-manager's kinds. They give way to the real ones, however those are installed.

An update or a client-side apply just replaces them. A server-side apply meets no conflict, as no manager owns their
fields. And a create, which would fail, is turned into an update.
"""

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.apply.applier import resource_type_of
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._shared.kube.client.response_status import is_already_exists
from sextant._shared.kube.client.rest import RestClient, WriteOptions
from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.kubernetes.apiserver.request import body
from sextant._systems.kubernetes.apiserver.request.context import ApiHandler, RequestContext
from sextant._tools.simulation.cert_manager import api

_SHORT_NAMES = {
    api.CERTIFICATES: ["cert", "certs"],
    api.REQUESTS: ["cr", "crs"],
    api.ISSUERS: ["iss"],
    api.CLUSTER_ISSUERS: ["ciss"],
}
_NAMES = frozenset(resource.group_resource for resource in _SHORT_NAMES)
_OWNS_ONLY_THE_GROUP = {
    # Without any entry, the first server-side apply would assume a manager of all fields.
    "manager": "sextant",
    "operation": "Update",
    "apiVersion": CUSTOMRESOURCEDEFINITIONS.api_version,
    "fieldsType": "FieldsV1",
    "fieldsV1": {"f:spec": {"f:group": {}}},
}


async def install(client: RestClient) -> None:
    """Create the CRDs that are missing, and wait until all are served."""
    existing = {meta.name(crd) for crd in (await client.list(CUSTOMRESOURCEDEFINITIONS))["items"] or ()}
    for resource in _SHORT_NAMES:
        if resource.group_resource not in existing:
            await client.create(CUSTOMRESOURCEDEFINITIONS, _definition(resource))
            disown = {"metadata": {"managedFields": [_OWNS_ONLY_THE_GROUP]}}
            await client.patch(CUSTOMRESOURCEDEFINITIONS, resource.group_resource, disown)
    discovery = Discovery(client)
    for resource in _SHORT_NAMES:
        defined = {"apiVersion": resource.api_version, "kind": resource.kind}
        await resource_type_of(discovery, defined, client.clock, may_appear=True)


def replacing_on_create(client: RestClient, handler: ApiHandler) -> ApiHandler:
    """A middleware of the API server, by which a create replaces one of our CRDs."""

    async def handle(context: RequestContext) -> Reply:
        try:
            return await handler(context)
        except StatusError as error:
            is_definition = context.info.group_resource == CUSTOMRESOURCEDEFINITIONS.group_resource
            if is_definition and is_already_exists(error) and (replaced := await _replace(client, context)):
                return Response(201, [("content-type", "application/json")], orjson.dumps(replaced))
            raise

    return handle


async def _replace(client: RestClient, context: RequestContext) -> JSONObject | None:
    """Update our CRD with the body of a create. Return None if the existing CRD is the user's."""
    wanted, _ = body.parse(context.body, body.content_type(context))
    if meta.name(wanted) not in _NAMES:
        return None
    live = await client.get(CUSTOMRESOURCEDEFINITIONS, meta.name(wanted))
    if meta.field_managers(live, "spec", "versions"):
        return None
    wanted["metadata"]["resourceVersion"] = meta.resource_version(live)
    options = WriteOptions(field_manager=context.param("fieldManager"), dry_run=bool(context.param("dryRun")))
    return await client.update(CUSTOMRESOURCEDEFINITIONS, wanted, options=options)


def _columns(resource: ResourceType) -> list[JSONObject]:
    def column(name: str, path: str = "", *, is_wide: bool = False) -> JSONObject:
        path = path or f'.status.conditions[?(@.type=="{name}")].status'
        return {"name": name, "type": "string", "jsonPath": path, "priority": int(is_wide)}

    ready, issuer = column("Ready"), column("Issuer", ".spec.issuerRef.name", is_wide=resource == api.CERTIFICATES)
    own = {
        api.CERTIFICATES: [ready, column("Secret", ".spec.secretName"), issuer],
        api.REQUESTS: [column("Approved"), column("Denied"), ready, issuer, column("Requester", ".spec.username")],
    }
    return [
        *own.get(resource, [ready]),
        column("Status", '.status.conditions[?(@.type=="Ready")].message', is_wide=True),
        {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
    ]


def _definition(resource: ResourceType) -> JSONObject:
    anything = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    schema = {"type": "object", "required": ["spec"], "properties": {"spec": anything, "status": anything}}
    version = {
        "name": resource.version,
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": schema},
        "subresources": {"status": {}},
        "additionalPrinterColumns": _columns(resource),
    }
    names = {"kind": resource.kind, "plural": resource.plural, "shortNames": _SHORT_NAMES[resource]}
    return {
        "metadata": {"name": resource.group_resource},
        "spec": {
            "group": resource.group,
            "scope": "Namespaced" if resource.namespaced else "Cluster",
            "names": names | {"categories": ["cert-manager"]},
            "versions": [version],
        },
    }
