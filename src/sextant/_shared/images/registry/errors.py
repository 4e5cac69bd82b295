"""The errors of the distribution protocol."""

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.http.messages import Response


class ProtocolError(SextantError):
    """An error response of the OCI distribution API, with its HTTP status and the specification's error code."""

    def __init__(self, status: int, code: str, message: str, *headers: tuple[str, str]) -> None:
        super().__init__(message)
        body = orjson.dumps({"errors": [{"code": code, "message": message.encode(errors="replace").decode()}]})
        self.response = Response(status, [("content-type", "application/json"), *headers], body)
