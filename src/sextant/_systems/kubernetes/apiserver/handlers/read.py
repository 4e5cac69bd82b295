"""The get and list verbs. Stored bytes are sent without re-encoding when the client wants full objects as JSON."""

from functools import partial

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.protobuf.framing import envelope
from sextant._shared.wire.http.messages import Response
from sextant._systems.kubernetes.apiserver.handlers.encoders import TableEncoder
from sextant._systems.kubernetes.apiserver.handlers.items import protobuf_item
from sextant._systems.kubernetes.apiserver.handlers.lists import list_reply
from sextant._systems.kubernetes.apiserver.handlers.options import list_options
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import (
    JSON,
    PROTOBUF,
    YAML,
    ResponseFormat,
    document_reply,
    form_of,
    wants_pretty,
)


async def get(ctx: RequestContext, registered: RegisteredResource) -> Response:
    accepted = form_of(ctx, registered)
    found = await registered.store.find(
        ctx.info.namespace, ctx.info.name, resource_version=ctx.param("resourceVersion")
    )
    if _is_plain(ctx, accepted):
        return Response(200, [("content-type", JSON)], found.json(registered.api_version) + b"\n")
    ctx.slicer.meet(found.value, as_yaml=accepted.media_type == YAML)
    if accepted.content_type == PROTOBUF and registered.store.view.is_plain:
        encode = protobuf_item(registered, is_partial=False)
        item = await ctx.slicer.run_repeatable(partial(encode, registered.store.kind.cache.shared(found)))
        body = envelope(registered.api_version, registered.resource.kind, item)
        return Response(200, [("content-type", PROTOBUF)], body)
    obj = orjson.loads(found.json(registered.api_version))
    return await ctx.slicer.run(transformed, ctx, registered, obj, accepted)


async def list_(ctx: RequestContext, registered: RegisteredResource) -> Response:
    accepted = form_of(ctx, registered)
    listed = await registered.store.list_stored(ctx.info.namespace, list_options(ctx))
    include = include_object(ctx) if accepted.transform == "Table" else ""
    return await list_reply(ctx, registered, listed, accepted, include)


def transformed(
    ctx: RequestContext, registered: RegisteredResource, obj: JSONObject, accepted: ResponseFormat, code: int = 200
) -> Response:
    """Respond with one object and the HTTP status ``code``, in the negotiated format ``accepted``.

    The object is sent whole, as a Table or as PartialObjectMetadata.
    """
    if accepted.transform == "Table":
        document = _table(ctx, registered, [obj], {"resourceVersion": meta.resource_version(obj)}, accepted)
    elif accepted.transform == "PartialObjectMetadata":
        document = meta.partial_object_metadata(obj)
    elif accepted.transform:
        raise status.not_acceptable(f"you requested {accepted.transform}, but the requested object is not a list")
    else:
        document = obj
    return document_reply(ctx, document, accepted, code)


def _table(
    ctx: RequestContext,
    registered: RegisteredResource,
    items: list[JSONObject],
    list_metadata: JSONObject,
    accepted: ResponseFormat,
) -> JSONObject:
    encoder = TableEncoder(registered, include_object(ctx), ctx.clock.now)
    table = encoder.table(items, list_metadata)
    table["apiVersion"] = f"meta.k8s.io/{accepted.version}"
    return table


def include_object(ctx: RequestContext) -> str:
    """Return the ``includeObject`` parameter: how much of the object a table row carries.

    Raises:
        StatusError: 400, the value is invalid.

    """
    wanted = ctx.param("includeObject")
    if wanted not in {"", "None", "Metadata", "Object"}:
        raise status.bad_request(f'unrecognized includeObject value: "{wanted}"')
    return wanted


def _is_plain(ctx: RequestContext, accepted: ResponseFormat) -> bool:
    return accepted.media_type == JSON and not accepted.transform and not wants_pretty(ctx)
