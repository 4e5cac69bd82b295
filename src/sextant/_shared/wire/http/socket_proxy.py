"""A reverse proxy that puts another program's Unix socket behind the guards of Sextant's own servers."""

from pathlib import Path
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.unix_sockets import short_address
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Headers, Reply, Request, Response, TransportError
from sextant._shared.wire.http.server import HttpServer, TCPListener

_MAX_BODY_BYTES: Final = 32 << 20
_OF_ONE_CONNECTION: Final = frozenset(
    {"connection", "content-length", "expect", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"}
)


def socket_proxy(listener: TCPListener, socket: Path, clock: Clock) -> HttpServer:
    """Return a server that passes its requests on to the HTTP server at ``socket``, and lets no other site read."""

    async def forward(request: Request) -> Reply:
        body = await request.body(_MAX_BODY_BYTES)
        target = f"{request.path}?{request.raw_query}" if request.raw_query else request.path
        try:
            with short_address(socket) as address:
                client = HttpClient(f"unix://{address}", clock=clock)
                try:
                    answer = await client.request(request.method, target, headers=_passed(request.headers), body=body)
                finally:
                    await client.close()
        except (TransportError, OSError) as error:
            return plain(502, f"the program behind this port does not answer: {error}")
        return Response(answer.status, _passed(answer.headers), answer.body)

    return HttpServer(forward, [listener], clock=clock)


def _passed(headers: Headers) -> list[tuple[str, str]]:
    return [
        (name, value)
        for name, value in headers
        if name not in _OF_ONE_CONNECTION and not name.startswith("access-control-")
    ]
