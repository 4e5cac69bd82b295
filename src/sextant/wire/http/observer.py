"""The one place that learns of every request served: access logs, metrics and traces are made from it."""

from collections.abc import Callable
from dataclasses import dataclass

from sextant.wire.http.messages import Headers, Peer


class Traffic:
    """Bytes that connections have received and handed on, frames and all."""

    def __init__(self) -> None:
        self.received = 0
        self.sent = 0


@dataclass(frozen=True, slots=True)
class Served:
    """One request, when it is over. ``headers`` are the request's, with its traceparent.

    ``status`` is what HTTP said, 0 if the peer was gone before; ``grpc_status`` is None for what is not gRPC.
    """

    protocol: str
    method: str
    path: str
    status: int
    grpc_status: int | None
    seconds: float
    peer: Peer
    headers: Headers


Observer = Callable[[Served], None]
