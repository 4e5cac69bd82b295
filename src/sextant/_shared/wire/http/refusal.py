"""The answer to a client that a server does not serve, in a form that HTTP, gRPC and registry clients show."""

import orjson

from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Handler, Reply, Request, Response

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
