"""The client's side of exec and attach over WebSocket. Upstream counterpart: ``client-go/tools/remotecommand``.

Each message starts with a channel byte: 0 stdin, 1 stdout, 2 stderr, 3 the final Status, 4 terminal resize. 255 closes
the channel named in its payload (version 5 only; in earlier ones stdin ends with the connection).

A command may end before it has read its input. So a failure to send decides nothing: only what is received does.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable

import orjson

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import WebSocket

V5 = "v5.channel.k8s.io"
PROTOCOLS = (V5, "v4.channel.k8s.io")
STDIN, STDOUT, STDERR, ERROR, RESIZE, CLOSE = 0, 1, 2, 3, 4, 255
PIECE = 32 * 1024
END_OF_INPUT = bytes([CLOSE, STDIN])

type Messages = AsyncGenerator[bytes]
type OnOutput = Callable[[int, bytes], None]
"""Gets ``STDOUT`` or ``STDERR``, and a piece of that stream."""


async def communicate(socket: WebSocket, on_output: OnOutput, *inputs: Messages) -> JSONObject | None:
    """Send the messages of ``inputs`` while receiving the command's output, then close the socket.

    Returns the command's final Status, or None if the connection ended without one.
    """
    receiving = asyncio.create_task(_receive(socket, on_output))
    try:
        await first_of(receiving, *(_send(socket, messages) for messages in inputs))
    finally:
        await socket.close()
    return receiving.result()


async def input_of(data: bytes) -> Messages:
    """Yield the messages that make ``data`` a command's whole input."""
    for start in range(0, len(data), PIECE):
        yield bytes([STDIN]) + data[start : start + PIECE]
    yield END_OF_INPUT


async def _receive(socket: WebSocket, on_output: OnOutput) -> JSONObject | None:
    while (message := await socket.receive()) is not None:
        data = message.encode() if isinstance(message, str) else message
        if not (content := data[1:]):
            continue
        if data[0] == ERROR:
            status: JSONObject = orjson.loads(content)
            return status
        if data[0] in (STDOUT, STDERR):
            on_output(data[0], content)
    return None


async def _send(socket: WebSocket, messages: Messages) -> None:
    """Send messages while the server takes them, then wait to be cancelled. A failure to produce one is raised."""
    async with contextlib.aclosing(messages):
        async for message in messages:
            if message == END_OF_INPUT and socket.subprotocol != V5:
                break
            try:
                await socket.send(message)
            except ConnectionError:
                break
            await asyncio.sleep(0)  # noqa: TID251 - input that is always ready must not starve the receiver
    await asyncio.Event().wait()
