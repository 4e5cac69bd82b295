"""Carries the connections that clients have upgraded with ``POST /grpc`` and ``POST /session``.

On the first, the client calls BuildKit. On the second, the roles are reversed: BuildKit calls the client, for files,
secrets and logins. ``buildkitd`` takes such a session only wrapped in the messages of its method ``Session``.
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.wire.grpc import ClientCall, GrpcChannel, GrpcError
from sextant._shared.wire.grpc.framing import Pairs
from sextant._shared.wire.http.messages import RawStream
from sextant._systems.containers.docker.buildkit.protocol import CONTROL, MESSAGES, encode

logger = logging.getLogger("sextant.docker.buildkit")

SESSION_HEADER = "x-docker-expose-session-"
"""How the names of the headers that describe a session begin."""
_READ_BYTES = 256 << 10


class _SocketStream:
    """A ``RawStream`` on a connected socket."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self, limit: int = _READ_BYTES) -> bytes:
        return await self._reader.read(limit)

    async def write(self, data: bytes) -> None:
        if self._writer.is_closing():
            raise ConnectionResetError("the peer has closed the connection")
        self._writer.write(data)
        await self._writer.drain()

    async def close(self) -> None:
        self._writer.close()


@asynccontextmanager
async def connected(socket: Path) -> AsyncIterator[RawStream]:
    stream = _SocketStream(*await asyncio.open_unix_connection(socket))
    try:
        yield stream
    finally:
        await stream.close()


async def carry_calls(socket: Path, client: RawStream) -> None:
    """Connect a client to the gRPC server at ``socket``, until either side closes."""
    async with connected(socket) as server:
        with suppress(ConnectionError):
            await first_of(_copy(client, server), _copy(server, client))


async def carry_session(channel: GrpcChannel, metadata: Pairs, client: RawStream) -> None:
    """Connect a client's session to BuildKit, until either side closes."""
    try:
        async with channel.stream(f"{CONTROL}/Session", metadata=metadata) as call:
            await first_of(_wrap(client, call), _unwrap(call, client))
    except (GrpcError, ConnectionError) as error:  # the build that needs the session reports that it is gone
        logger.debug("a build's session has ended: %s", error)


async def _copy(source: RawStream, target: RawStream) -> None:
    while data := await source.read(_READ_BYTES):
        await target.write(data)


async def _wrap(client: RawStream, call: ClientCall) -> None:
    while data := await client.read(_READ_BYTES):
        await call.send(encode(MESSAGES["Bytes"](data=data)))


async def _unwrap(call: ClientCall, client: RawStream) -> None:
    async for message in call:
        await client.write(MESSAGES["Bytes"].FromString(message).data)
