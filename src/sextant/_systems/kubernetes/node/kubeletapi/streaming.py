"""Proxying a client's upgraded connection to the runtime's streaming server.

The runtime is contacted first, so that a client with an unsupported protocol is rejected and can fall back.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from urllib.parse import urlsplit

from sextant._shared.cri import spdy_transports
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import (
    Reply,
    Request,
    TransportError,
    UpgradeRefusedError,
    UpgradeResponse,
    WebSocket,
    WebSocketResponse,
)
from sextant._shared.wire.limits import SESSION_PATIENCE_SECONDS
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError

type Message = bytes | str
type Translation = Callable[[Message], Message | None]


def _as_it_is(message: Message) -> Message:
    return message


@asynccontextmanager
async def _dialing(url: str) -> AsyncIterator[tuple[HttpClient, str]]:
    """Yield an HTTP client and the request path for upgrading a connection to a streaming URL.

    The client owns the upgraded connection, so it is closed here only on failure.
    """
    parts = urlsplit(url)
    client = HttpClient(f"{parts.scheme}://{parts.netloc}")
    async with AsyncExitStack() as failure:
        failure.push_async_callback(client.close)
        try:
            yield client, f"{parts.path}?{parts.query}" if parts.query else parts.path
        except UpgradeRefusedError as error:
            raise RequestError(403, f"the container runtime refused the stream: {error}") from error
        except TransportError as error:
            raise RequestError(502, f"the container runtime's streaming server: {error}") from error
        failure.pop_all()


@asynccontextmanager
async def open_stream(url: str, protocol: str) -> AsyncIterator[WebSocket]:
    """Open a WebSocket to a single-use streaming URL of the runtime."""
    async with _dialing(url) as (client, target):
        yield await client.websocket(target, subprotocols=[protocol])
        await client.close()


async def _closing(client: HttpClient, relay: Awaitable[None]) -> None:
    try:
        await relay
    finally:
        await client.close()


async def relay_websocket(
    url: str, protocol: str, far_protocol: str, *translations: Translation, answers_close: bool = True
) -> Reply:
    """Proxy a client's WebSocket to the runtime's streaming ``url``.

    ``protocol`` is the client's subprotocol and ``far_protocol`` the runtime's. ``translations`` are two optional
    message converters: towards the runtime, then towards the client.
    """
    async with _dialing(url) as (client, target):
        far = await client.websocket(target, subprotocols=[far_protocol])
    return WebSocketResponse(
        lambda near: _closing(client, pump(near, far, *translations)),
        protocol,
        patience_seconds=SESSION_PATIENCE_SECONDS,
        answers_close=answers_close,
    )


async def relay_spdy(request: Request, url: str) -> Reply:
    """Proxy a client's SPDY connection to the runtime's streaming ``url``, unchanged.

    SPDY that the client tunnels in a WebSocket is unwrapped.
    """
    offered = [spdy_transports.FORWARD_PROTOCOL] if request.is_websocket else spdy_transports.offered_protocols(request)
    async with _dialing(url) as (client, target):
        headers, stream = await client.upgrade("POST", target, headers=spdy_transports.upgrade_headers(*offered))

    async def relay(near: spdy_transports.SpdyTransport) -> None:
        await _closing(client, _splice(near, spdy_transports.RawSpdyTransport(stream)))

    if request.is_websocket:
        return WebSocketResponse(
            lambda near: relay(spdy_transports.WebSocketSpdyTransport(near)),
            spdy_transports.TUNNEL_PROTOCOL,
            patience_seconds=SESSION_PATIENCE_SECONDS,
        )
    chosen = spdy_transports.upgrade_headers(headers.get(spdy_transports.VERSION_HEADER))
    return UpgradeResponse(
        lambda near: relay(spdy_transports.RawSpdyTransport(near)), chosen, patience_seconds=SESSION_PATIENCE_SECONDS
    )


async def _splice(near: spdy_transports.SpdyTransport, far: spdy_transports.SpdyTransport) -> None:
    async def copy(source: spdy_transports.SpdyTransport, target: spdy_transports.SpdyTransport) -> None:
        try:
            while data := await source.receive():
                with suppress(ConnectionError):  # as in _one_way
                    await target.send(data)
        finally:
            await target.close()

    async with asyncio.TaskGroup() as group:
        group.create_task(copy(near, far))
        group.create_task(copy(far, near))


async def pump(
    left: WebSocket, right: WebSocket, to_right: Translation = _as_it_is, to_left: Translation = _as_it_is
) -> None:
    """Relay messages between two WebSockets until either side closes, then close both.

    ``to_right`` and ``to_left`` convert each message for that side; a message converted to None is dropped.
    """
    async with asyncio.TaskGroup() as group:
        group.create_task(_one_way(left, right, to_right))
        group.create_task(_one_way(right, left, to_left))


async def _one_way(source: WebSocket, target: WebSocket, translate: Translation) -> None:
    try:
        while (message := await source.receive()) is not None:
            translated = translate(message)
            if translated is not None:
                with suppress(ConnectionError):  # it has gone; the other direction ends both, after its last words
                    await target.send(translated)
    finally:
        await target.close()
