"""The request observer hook, from which access logs, metrics and traces are produced."""

from collections.abc import Callable
from dataclasses import dataclass

from sextant._shared.wire.http.messages import Headers, Peer


class Traffic:
    """The bytes received and sent by connections, including framing."""

    def __init__(self) -> None:
        self.received = 0
        self.sent = 0


@dataclass(frozen=True, slots=True)
class RequestRecord:
    """The record of a completed request. ``headers`` are the request's, including traceparent.

    ``status`` is the HTTP status, or 0 if the client disconnected first. ``grpc_status`` is None for plain HTTP.
    """

    protocol: str
    method: str
    path: str
    status: int
    grpc_status: int | None
    seconds: float
    peer: Peer
    headers: Headers


type Observer = Callable[[RequestRecord], None]
