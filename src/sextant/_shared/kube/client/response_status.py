"""Converts HTTP error responses to StatusError, using the server's Status if there is one."""

from http import HTTPStatus
from typing import Any

import orjson

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.messages import Headers

_REASONS = {
    400: "BadRequest",
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    406: "NotAcceptable",
    409: "Conflict",
    410: "Expired",
    413: "RequestEntityTooLarge",
    415: "UnsupportedMediaType",
    422: "Invalid",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
    504: "Timeout",
}


def error_from_response(code: int, headers: Headers, body: bytes) -> StatusError:
    """Return the error for an HTTP status of 400 or above. A body that is not a Status becomes the message."""
    status = _parsed_status(headers, body)
    if status is None:
        text = body[:2048].decode("utf-8", "replace").strip() or _phrase(code)
        status = _status(code, _REASONS.get(code, "Unknown"), text)
    return error_from_status(status, code)


def error_from_status(status: dict[str, Any], code: int = 0) -> StatusError:
    """Convert a Status document, from a response or a watch's ERROR event, to a StatusError.

    ``code`` is the HTTP status to use if the document has none; the default is 500.
    """
    return StatusError(status if status.get("code") else {**status, "code": code or 500})


def is_not_found(error: BaseException) -> bool:
    return isinstance(error, StatusError) and error.code == 404


def is_already_exists(error: BaseException) -> bool:
    return isinstance(error, StatusError) and error.reason == "AlreadyExists"


def is_conflict(error: BaseException) -> bool:
    return isinstance(error, StatusError) and error.reason == "Conflict"


def is_expired(error: BaseException) -> bool:
    """Whether a resourceVersion is too old to list or watch from."""
    return isinstance(error, StatusError) and (error.code == 410 or error.reason in {"Expired", "Gone"})


def is_too_large_resource_version(error: BaseException) -> bool:
    """Whether the server has not yet seen the resourceVersion that was asked for."""
    if not isinstance(error, StatusError):
        return False
    causes = error.details.get("causes") or []
    return any(cause.get("reason") == "ResourceVersionTooLarge" for cause in causes) or (
        "Too large resource version" in error.status.get("message", "")
    )


def is_namespace_terminating(error: BaseException) -> bool:
    if not isinstance(error, StatusError) or error.code != 403:
        return False
    causes = error.details.get("causes") or []
    return any(cause.get("reason") == "NamespaceTerminating" for cause in causes)


def _parsed_status(headers: Headers, body: bytes) -> dict[str, Any] | None:
    if "json" not in headers.get("content-type"):
        return None
    try:
        document = orjson.loads(body)
    except orjson.JSONDecodeError:
        return None
    return document if isinstance(document, dict) and document.get("kind") == "Status" else None


def _status(code: int, reason: str, message: str) -> dict[str, Any]:
    return {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": message,
        "reason": reason,
        "code": code,
    }


def _phrase(code: int) -> str:
    return HTTPStatus(code).phrase if code in HTTPStatus._value2member_map_ else f"HTTP status {code}"
