"""A stub HTTP server that returns fixed responses and records the requests.

::

    async with answering({"/info": '{"Name": "box"}'}) as server:
        ...server.url...
    assert server.requests[0].path == "/info"
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.messages import Headers, Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener


@dataclass(frozen=True, slots=True)
class RecordedRequest:
    """A recorded request."""

    method: str
    path: str
    query: str
    headers: Headers
    body: bytes


@dataclass(slots=True)
class StubServer:
    """A stub server's response bodies by path. Other paths get 404."""

    texts: dict[str, str | bytes | Response]
    url: str = ""
    requests: list[RecordedRequest] = field(default_factory=list)

    async def handle(self, request: Request) -> Response:
        body = await request.body(64 << 20)
        self.requests.append(RecordedRequest(request.method, request.path, request.raw_query, request.headers, body))
        answer = self.texts.get(request.path)
        if answer is None:
            return Response(404, [], b"not found")
        if isinstance(answer, Response):
            return Response(answer.status, list(answer.headers), answer.body)
        return Response(200, [], answer.encode() if isinstance(answer, str) else answer)


@asynccontextmanager
async def answering(texts: Mapping[str, str | bytes | Response]) -> AsyncIterator[StubServer]:
    """Run a stub HTTP server on a free port of 127.0.0.1. ``texts`` maps paths to response bodies."""
    answers = StubServer(dict(texts))
    server = HttpServer(answers.handle, [TCPListener("127.0.0.1", 0, None)], guard=None)
    async with StandaloneHost("answers") as host:
        await server.start(host)
        try:
            address = server.addresses[0]
            answers.url = f"http://{address[0]}:{address[1]}"
            yield answers
        finally:
            await server.stop()
