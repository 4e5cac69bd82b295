"""xDS over REST: a client posts a ``DiscoveryRequest`` in JSON, and gets the state of the world or 304.

Polling has no state. Each request is admitted like a new stream, and versions are content hashes.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any, Final

import orjson
from google.protobuf.json_format import ParseDict, ParseError

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import text_page
from sextant._systems.mesh.xds import messages, resources
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.exchange import EVERYTHING
from sextant._systems.mesh.xds.planning import state_version
from sextant._systems.mesh.xds.resources import Resource, Snapshot
from sextant._systems.mesh.xds.types import message_class

_TYPES: Final = {
    "/v3/discovery:clusters": resources.CLUSTER,
    "/v3/discovery:endpoints": resources.ENDPOINTS,
    "/v3/discovery:listeners": resources.LISTENER,
    "/v3/discovery:routes": resources.ROUTES,
    "/v3/discovery:secrets": resources.SECRET,
    "/v3/discovery:runtime": resources.RUNTIME,
    "/v3/discovery:extension_configs": resources.EXTENSION,
}
_HTTP_STATUSES: Final = {
    Status.INVALID_ARGUMENT: 400,
    Status.UNAUTHENTICATED: 401,
    Status.PERMISSION_DENIED: 403,
    Status.UNAVAILABLE: 503,
}
_MAX_REQUEST_BYTES: Final = 1 << 20
_REFRESH_DELAY: Final = "5s"


async def answer_poll(
    request: Request, admit: Callable[[messages.Node], Awaitable[Snapshot]], decoding: asyncio.Lock
) -> Response:
    """Answer from the snapshot that ``admit`` returns for the client's node, or with the status of its refusal."""
    if (type_url := _TYPES.get(request.path)) is None:
        return text_page(415, f"this port serves gRPC, and POST at {', '.join(_TYPES)}\n")
    if request.method != "POST":
        return Response(405, [("allow", "POST")])
    # Envoy's Host is the name of a cluster, so it cannot reveal DNS rebinding. But a browser's POST has an Origin.
    if "origin" in request.headers:
        return text_page(403, "requests from web pages are refused\n")
    body = await request.body(_MAX_REQUEST_BYTES)
    try:
        async with decoding:
            asked, known_version = await asyncio.to_thread(_decode, body, type_url)
        snapshot = await admit(asked.node or messages.Node())
    except GrpcError as error:
        return text_page(_HTTP_STATUSES.get(error.code, 500), f"{error}\n")
    chosen = _select(snapshot, type_url, asked.subscribe)
    version = state_version(chosen)
    if version == known_version:
        return Response(304)
    documents = await asyncio.to_thread(_documents, chosen, request.headers.get("host"))
    answer = {"version_info": version, "type_url": type_url, "resources": documents}
    return Response(200, [("content-type", "application/json")], orjson.dumps(answer))


def _decode(body: bytes, type_url: str) -> tuple[messages.Request, str]:
    """Return a request, and the version that its client has."""
    message = message_class("envoy.service.discovery.v3.DiscoveryRequest")()
    try:
        document = orjson.loads(body)
        (document.get("node") or {}).pop("extensions", None)  # most of Envoy's request, and of no use here
        ParseDict(document, message, ignore_unknown_fields=True)
    except (ParseError, ValueError, TypeError, AttributeError, RecursionError) as error:
        raise GrpcError(Status.INVALID_ARGUMENT, f"this is no discovery request: {error!s:.200}") from error
    if message.type_url not in ("", type_url):
        raise GrpcError(Status.INVALID_ARGUMENT, f"type_url {message.type_url!r:.200} is not served here")
    return messages.decode_request(message.SerializeToString()), message.version_info


def _select(snapshot: Snapshot, type_url: str, names: Collection[str]) -> list[Resource]:
    served = snapshot.get(type_url, resources.EMPTY).resources
    is_wildcard = EVERYTHING in names or (not names and type_url in (resources.CLUSTER, resources.LISTENER))
    return [served[name] for name in sorted(served.keys() if is_wildcard else served.keys() & names)]


def _documents(chosen: Sequence[Resource], cluster: str) -> list[JSONObject]:
    """Convert resources for a client that has no ADS stream, and reaches this server through ``cluster``."""
    source = {
        "api_type": "REST",
        "transport_api_version": "V3",
        "cluster_names": [cluster],
        "refresh_delay": _REFRESH_DELAY,
        "request_timeout": "30s",
    }
    documents = [{"@type": resource.type_url, **document_of(resource)} for resource in chosen]
    _replace_ads(documents, source)
    return documents


def _replace_ads(value: Any, source: JSONObject) -> None:
    if isinstance(value, list):
        for item in value:
            _replace_ads(item, source)
    elif isinstance(value, dict):
        for name, field in value.items():
            # a ConfigSource, as in eds_config, sds_config and config_source
            if name.endswith(("ds_config", "config_source")) and isinstance(field, dict) and "ads" in field:
                del field["ads"]
                field["api_config_source"] = source
            else:
                _replace_ads(field, source)
