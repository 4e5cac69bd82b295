"""Requests of an ``HttpClient`` over HTTP/2."""

from collections.abc import Iterable

from sextant._shared.wire.http import heads
from sextant._shared.wire.http.client_connection import BrokenConnectionError
from sextant._shared.wire.http.h2_client import H2Reply
from sextant._shared.wire.http.h2_pool import H2Pool
from sextant._shared.wire.http.hpack import Field
from sextant._shared.wire.http.messages import Headers, TransportError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.limits import ClientLimits

ATTEMPTS = 4
"""The maximum number of attempts for a request that no server has processed."""
_OWN_FIELDS = frozenset(
    {"host", "content-length", "transfer-encoding", "connection", "keep-alive", "upgrade", "proxy-connection", "te"}
)
_WITH_BODY = frozenset({"POST", "PUT", "PATCH"})


class H2ClientReply:
    """An HTTP/2 response whose status and headers have arrived."""

    def __init__(self, reply: H2Reply, status: int, headers: Headers) -> None:
        self._reply = reply
        self.status = status
        self.headers = headers

    async def piece(self) -> bytes:
        return await self._reply.piece()

    def close(self) -> None:
        self._reply.close()


class H2Requests:
    """Sends client requests as HTTP/2 streams.

    A request that the server certainly did not process is retried, even if its method is not idempotent.
    """

    def __init__(self, pool: H2Pool, limits: ClientLimits) -> None:
        self._pool = pool
        self._limits = limits

    async def exchange(
        self, method: str, origin: Origin, target: str, headers: Iterable[tuple[str, str]], body: bytes
    ) -> H2ClientReply:
        """Send a request and return once the response headers have arrived.

        Raises:
            TransportError: no response was received.
            Http1NegotiatedError: the server chose HTTP/1.1.

        """
        fields = request_fields(method, origin, target, headers, body)
        last: BrokenConnectionError | None = None
        for _ in range(ATTEMPTS):
            connection = await self._pool.take()
            stream = connection.open(fields, end=not body)
            reply = H2Reply(connection, stream)
            stream.sink = reply
            if body:
                stream.send_data(body, end=True)
            try:
                status, received = await reply.head()
            except BrokenConnectionError as error:
                reply.close()
                last = error
                if not reply.is_unprocessed:
                    break
            except BaseException:
                reply.close()
                raise
            else:
                return H2ClientReply(reply, status, received)
        raise TransportError(f"{method} {origin}{target}: {last}", sent=not reply.is_unprocessed) from last

    async def close(self) -> None:
        await self._pool.close()


def request_fields(
    method: str, origin: Origin, target: str, headers: Iterable[tuple[str, str]], body: bytes
) -> list[Field]:
    """Build a request's HTTP/2 header list.

    Raises:
        ValueError: the method, target or a header is invalid.

    """
    given = [(name.lower(), value) for name, value in headers if name.lower() not in _OWN_FIELDS]
    heads.request_head(method, origin.prefix + target, given)  # refuses what could not be sent over HTTP/1.1 either
    fields = [
        (b":method", method.encode()),
        (b":scheme", b"https" if origin.is_tls else b"http"),
        (b":path", (origin.prefix + target).encode("latin-1")),
        (b":authority", origin.authority.encode("latin-1")),
    ]
    fields += [(name.encode("latin-1"), value.strip().encode("latin-1")) for name, value in given]
    if not any(name == "user-agent" for name, _ in given):
        fields.append((b"user-agent", b"sextant"))
    if body or method in _WITH_BODY:
        fields.append((b"content-length", b"%d" % len(body)))
    return fields
