"""The answer to a client that a server does not serve, in a form that HTTP, gRPC and registry clients show."""

from collections.abc import Awaitable
from typing import Final

import orjson

from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Handler, Reply, Request, Response

BUILDER_AGENT: Final = "buildkit/"
"""How the User-Agent of an image builder begins. It stays the same after a redirect."""
_PERMISSION_DENIED = "7"


def refusing(reason: str) -> Handler:
    """Return a handler that refuses every request. ``reason`` is printable ASCII."""

    async def refuse(request: Request) -> Reply:
        if request.headers.get("content-type").startswith("application/grpc"):
            status = [("grpc-status", _PERMISSION_DENIED), ("grpc-message", reason)]
            return Response(200, [("content-type", "application/grpc"), *status])
        if request.path.startswith("/v2/"):
            errors = {"errors": [{"code": "DENIED", "message": reason}]}
            return Response(403, [("content-type", "application/json")], orjson.dumps(errors))
        return plain(403, reason)

    return refuse


def refusing_downloads_of_builds(handler: Handler) -> Handler:
    """Wrap the handler of a port that trusts its local users, and so would trust the builder that one of them runs.

    A Dockerfile chooses what ``ADD`` fetches. A builder may still pull and push images.
    """
    refuse = refusing("this port of Sextant does not serve the downloads of a build")

    def guarded(request: Request) -> Awaitable[Reply]:
        is_download = request.headers.get("user-agent").startswith(BUILDER_AGENT) and not _is_for_an_image(request)
        return refuse(request) if is_download else handler(request)

    return guarded


def _is_for_an_image(request: Request) -> bool:
    """Whether a builder's registry client has sent a request. ``ADD`` only reads, and sends no Accept."""
    is_of_client = request.method not in ("GET", "HEAD") or "accept" in request.headers
    return is_of_client and request.path.startswith("/v2/") and request.path != "/v2/_catalog"
