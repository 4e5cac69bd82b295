"""HTTP servers on loopback for whatever asks them."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Handler, Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS

Serve = Callable[..., Awaitable[str]]


@pytest.fixture
async def serve() -> AsyncIterator[Serve]:
    """Start a server with a handler, or with a fixed reply; returns its URL."""
    async with AsyncExitStack() as stack:

        async def start(handler: Handler | Response, tls: ServerTLS | None = None) -> str:
            async def answer(request: Request) -> Response:
                if isinstance(handler, Response):
                    return handler
                reply = await handler(request)
                assert isinstance(reply, Response)
                return reply

            server = HttpServer(answer, [TCPListener("127.0.0.1", 0, tls)], guard=None)
            await stack.enter_async_context(running({"server": server}))
            return f"{'https' if tls else 'http'}://127.0.0.1:{server.addresses[0][1]}"

        yield start


@pytest.fixture
async def tasks() -> AsyncIterator[Callable[..., asyncio.Task[None]]]:
    """Run coroutines until the end of the test; what they raise before is the test's failure."""
    started: list[asyncio.Task[None]] = []

    def start(coroutine) -> asyncio.Task[None]:
        started.append(asyncio.create_task(coroutine))
        return started[-1]

    yield start
    for task in started:
        if task.done():
            task.result()
        task.cancel()
    await asyncio.gather(*started, return_exceptions=True)
