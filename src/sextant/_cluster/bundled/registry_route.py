"""The API server's read-only route to the registries on its machine's loopback, from which other nodes pull."""

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack
from typing import Final

from sextant._cluster.bundled.node_routes import allow_nodes
from sextant._shared.images.oci.reference import is_digest, is_path, is_tag
from sextant._shared.images.remote.control_planes import LOGIN_HEADER, ROUTE_PREFIX
from sextant._shared.kube.apimachinery.status import failure
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import ClientStream, Request, Response, TransportError
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.server import ApiServer

PULLER_ROLE: Final = "system:sextant:image-puller"
_PULL: Final = re.compile(
    r"(?P<port>[0-9]{1,5})(?P<path>/v2/(?P<repository>.{1,512})/(?:manifests|blobs|referrers)/(?P<target>[^/]+))"
)
_REQUEST_HEADERS: Final = {"accept": "accept", "range": "range", LOGIN_HEADER: "authorization"}
_RESPONSE_HEADERS: Final = frozenset({"content-type", "content-range", "docker-content-digest", "last-modified"})
_IDLE_SECONDS: Final = 60.0


class RegistryRoute:
    """Streams the manifests, blobs and referrers below ``/registry/PORT/v2/`` to those whom RBAC allows that path.

    ``registries`` maps each port that may be asked for to its server's URL. Nothing else on loopback can be reached.
    """

    def __init__(self, registries: Mapping[int, str]) -> None:
        self._registries = registries

    async def install(self, server: ApiServer) -> None:
        """Add the route, and let all nodes use it. A role or binding that exists is left as it is."""
        server.routes.paths[ROUTE_PREFIX] = self._handle
        await allow_nodes(server, PULLER_ROLE, f"{ROUTE_PREFIX}*")

    async def _handle(self, context: RequestContext) -> Response:
        request = context.request
        url, path = self._upstream(request)
        forwarded = [(_REQUEST_HEADERS[name], value) for name, value in request.headers if name in _REQUEST_HEADERS]
        async with AsyncExitStack() as cleanup:
            # As for this machine's own pulls, a certificate on loopback is not verified.
            tls = ClientTLS(insecure=True) if url.startswith("https:") else None
            client = HttpClient(url, tls, read_idle_seconds=_IDLE_SECONDS)
            cleanup.push_async_callback(client.close)
            try:
                stream = await client.stream(request.method, path, headers=forwarded)
            except TransportError as error:
                raise failure(503, "ServiceUnavailable", f"the registry does not answer: {error}") from error
            if stream.status == 401:  # from an API server, that status would be about the node's certificate
                raise failure(403, "Forbidden", "the registry needs a valid login: see the pod's imagePullSecrets")
            headers = [(name, value) for name, value in stream.headers if name in _RESPONSE_HEADERS]
            headers.append(("x-content-type-options", "nosniff"))
            body = b"" if request.method == "HEAD" else _pieces(stream, cleanup.pop_all())
            return Response(stream.status, headers, body)

    def _upstream(self, request: Request) -> tuple[str, str]:
        """Return the URL of the registry that a request is for, and the path to ask it for."""
        if request.method not in ("GET", "HEAD"):
            raise failure(405, "MethodNotAllowed", "images can only be pulled here: push them on a control plane")
        pull = _PULL.fullmatch(request.path.removeprefix(ROUTE_PREFIX))
        if not (pull and is_path(pull["repository"]) and (is_tag(pull["target"]) or is_digest(pull["target"]))):
            raise failure(404, "NotFound", f"expected {ROUTE_PREFIX}PORT/v2/NAME/manifests|blobs|referrers/REFERENCE")
        if (url := self._registries.get(int(pull["port"]))) is None:
            raise failure(404, "NotFound", f"this control plane runs no registry on port {pull['port']}")
        return url, pull["path"]


async def _pieces(stream: ClientStream, cleanup: AsyncExitStack) -> AsyncIterator[bytes]:
    async with cleanup:
        while piece := await stream.read():
            yield piece
