"""Calls Sextant's own runtime in JSON over HTTP, which needs neither gRPC nor the CRI's schema to be loaded."""

import re

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Transport, TransportError

RUNTIME = "runtime.v1.RuntimeService"
IMAGES = "runtime.v1.ImageService"
PULL_SECONDS = 1800.0
"""The limit on calls that import or remove images, and on the time that a pull makes no progress."""


class CRIError(SextantError):
    """A CRI call failed or the runtime is unreachable. ``code`` is the gRPC code name."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def code_name(code: str) -> str:
    """Normalize a gRPC status code name to the specification's form: Go's ``NotFound`` becomes ``NOT_FOUND``."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", code).upper() or "UNKNOWN"


async def call_json(
    transport: Transport, service: str, method: str, body: JSONObject, seconds: float | None
) -> JSONObject:
    try:
        response = await transport.request(
            "POST",
            f"/{service}/{method}",
            headers=[("content-type", "application/json")],
            body=orjson.dumps(body),
            timeout_seconds=seconds,
        )
    except TransportError as error:
        raise CRIError("UNAVAILABLE", f"{method}: {error}") from error
    except TimeoutError as error:
        raise CRIError("DEADLINE_EXCEEDED", f"{method} took longer than {seconds or 0:.0f} s") from error
    document: JSONObject = orjson.loads(response.body) if response.body else {}
    if response.status >= 400:
        raise CRIError(code_name(document.get("code") or ""), document.get("message", f"HTTP status {response.status}"))
    return document
