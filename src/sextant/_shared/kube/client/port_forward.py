"""Connections to a pod's port through the API server, with one WebSocket for each.

In ``v4.channel.k8s.io`` each message starts with a channel byte: 0 for data, 1 for errors. The first message on each
channel is the two-byte port number.
"""

import asyncio
from collections.abc import AsyncIterator, Callable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import WebSocket

PROTOCOL = "v4.channel.k8s.io"
DATA, ERROR = 0, 1
PIECE = 32 * 1024


async def open_port(client: RestClient, pod: JSONObject, port: int) -> WebSocket:
    path = PODS.path(pod["metadata"]["namespace"], pod["metadata"]["name"], "portforward")
    return await client.websocket(path, [("ports", str(port)), ("port", str(port))], subprotocols=[PROTOCOL])


async def relay(
    socket: WebSocket,
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    report: Callable[[str], None],
    *,
    ends_with_input: bool = False,
) -> None:
    """Copy between a local connection and a pod's port until the pod closes it. The node's errors go to ``report``.

    The protocol cannot pass on the end of the local input. With ``ends_with_input``, that closes the connection.
    """

    async def send() -> None:
        while piece := await reader.read(PIECE):
            await socket.send(bytes([DATA]) + piece)

    async def receive() -> None:
        async for piece in received(socket, report):
            writer.write(piece)
            await writer.drain()

    tasks = [asyncio.ensure_future(receive()), asyncio.ensure_future(send())]
    try:
        done, _ = await asyncio.wait(tasks if ends_with_input else tasks[:1], return_when=asyncio.FIRST_COMPLETED)
        done.pop().result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await socket.close()


async def received(socket: WebSocket, report: Callable[[str], None]) -> AsyncIterator[bytes]:
    """Yield the data that the pod sends, and ``report`` the node's errors."""
    announced: set[int] = set()
    while (message := await socket.receive()) is not None:
        data = message.encode() if isinstance(message, str) else message
        if len(data) < 1:
            continue
        channel, content = data[0], data[1:]
        if channel not in announced:
            announced.add(channel)
            content = content[2:]
        if channel == ERROR and content:
            report(content.decode(errors="replace"))
        elif channel == DATA and content:
            yield content
