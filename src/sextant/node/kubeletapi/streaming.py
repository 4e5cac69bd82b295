"""WebSockets to the runtime's streaming server, and joining two of them message by message."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import WebSocket

Message = bytes | str
Translation = Callable[[Message], Message | None]


@asynccontextmanager
async def open_stream(url: str, protocol: str) -> AsyncIterator[WebSocket]:
    """Connect to a one-time URL of the runtime."""
    parts = urlsplit(url)
    client = HttpClient(f"{parts.scheme}://{parts.netloc}")
    try:
        target = f"{parts.path}?{parts.query}" if parts.query else parts.path
        yield await client.websocket(target, subprotocols=[protocol])
    finally:
        await client.close()


def _as_it_is(message: Message) -> Message:
    return message


async def pump(
    left: WebSocket, right: WebSocket, to_right: Translation = _as_it_is, to_left: Translation = _as_it_is
) -> None:
    """Pass messages both ways until either side closes; both are closed then. A translation to None leaves one out."""
    async with asyncio.TaskGroup() as group:
        group.create_task(_one_way(left, right, to_right))
        group.create_task(_one_way(right, left, to_left))


async def _one_way(source: WebSocket, target: WebSocket, translate: Translation) -> None:
    while (message := await source.receive()) is not None:
        translated = translate(message)
        if translated is not None:
            await target.send(translated)
    await target.close()
