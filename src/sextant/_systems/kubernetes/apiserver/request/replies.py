"""Response helpers for non-resource endpoints: JSON documents, ETags and media type selection."""

import hashlib
from collections.abc import Sequence
from typing import Any

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.kube.apimachinery.status import not_acceptable
from sextant._shared.wire.http.messages import Request, Response
from sextant._systems.kubernetes.apiserver.request.negotiation import MediaRange, parse_accept

JSON = "application/json"
_HASHED_AT_ONCE_BYTES = 128 * 1024


def json_reply(document: Any, status: int = 200) -> Response:
    return bytes_reply(orjson.dumps(document), JSON, status)


def bytes_reply(body: bytes, media_type: str, status: int = 200) -> Response:
    return Response(status, [("Content-Type", media_type), ("Content-Length", str(len(body)))], body)


def etag_of(body: bytes) -> str:
    digest = hashlib.sha256()
    for start in range(0, len(body), _HASHED_AT_ONCE_BYTES):
        checkpoint()
        digest.update(body[start : start + _HASHED_AT_ONCE_BYTES])
    return f'"{digest.hexdigest().upper()}"'


def cached_reply(request: Request, body: bytes, media_type: str, etag: str) -> Response:
    """Respond with ``body`` and its ETag, or with 304 Not Modified if If-None-Match has that ETag."""
    headers = [("ETag", etag), ("Vary", "Accept")]
    if etag in (part.strip() for part in request.headers.get("if-none-match").split(",")):
        return Response(304, headers)
    return Response(200, [("Content-Type", media_type), *headers, ("Content-Length", str(len(body)))], body)


def accepted(header: str) -> list[MediaRange]:
    """Return the clauses of an Accept header in order of preference. An absent header accepts everything."""
    clauses = parse_accept(header)
    return [clause for clause in clauses if clause.quality > 0] if clauses else [MediaRange("*/*")]


def choose(header: str, offered: Sequence[str]) -> str:
    """Return the media type among ``offered`` that the Accept header prefers; the first offered wins a tie.

    Raises:
        StatusError: 406, none of them is.

    """
    for clause in accepted(header):
        for media_type in offered:
            if _covers(clause.type, media_type):
                return media_type
    raise not_acceptable(accepted=offered)


def _covers(wanted: str, media_type: str) -> bool:
    return wanted in {"*/*", media_type} or (wanted.endswith("/*") and media_type.startswith(wanted[:-1]))
