"""The console's data responses. Errors are Kubernetes Status objects, whichever system they come from."""

from typing import Final

import orjson

from sextant._shared.kube.apimachinery.status import StatusError, failure
from sextant._shared.wire.http.messages import Response, TransportError

UPSTREAM_ERRORS: Final = (StatusError, TransportError, TimeoutError)
"""What a call to another system can raise."""


def data(body: bytes, content_type: str = "application/json", status: int = 200) -> Response:
    """Return a response that browsers neither store nor run, since its body may come from a tenant's pod."""
    headers = [
        ("content-type", content_type),
        ("cache-control", "no-store"),
        ("x-content-type-options", "nosniff"),
        ("content-security-policy", "default-src 'none'; sandbox"),
    ]
    return Response(status, headers, body)


def document(value: object) -> Response:
    return data(orjson.dumps(value))


def as_status(error: Exception) -> StatusError:
    if isinstance(error, StatusError):
        return error
    if isinstance(error, TimeoutError):
        return failure(504, "Timeout", "the server did not answer in time")
    return failure(502, "ServiceUnavailable", str(error))


def refusal(error: Exception) -> Response:
    status = as_status(error)
    return data(orjson.dumps(status.status), status=status.code)
