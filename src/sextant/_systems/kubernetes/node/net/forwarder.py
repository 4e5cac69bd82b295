"""A plain TCP proxy, used for example from the pod bridge to the API server on loopback.

Bytes are relayed unchanged, so TLS stays end to end.
"""

import asyncio
import contextlib
import logging
import socket
from collections import Counter
from collections.abc import Callable, Coroutine

from sextant._shared.foundation.component import Host
from sextant._shared.wire.lent_ports import is_lendable, mark_as_own

MAX_CONNECTIONS = 1024
# The API server sees all pods at one address and cannot tell them apart: here one must not take what all need.
MAX_CONNECTIONS_PER_PEER = 128
CHUNK = 65536

logger = logging.getLogger("sextant.node.forwarder")

type SocketMaker = Callable[[], socket.socket]
type Relay = Callable[[asyncio.StreamReader, asyncio.StreamWriter, asyncio.StreamWriter], Coroutine[None, None, None]]
"""Passes on what a client sends. It gets the client's reader and writer, and the target's writer."""


def local_socket() -> socket.socket:
    """Create a TCP socket in this process's network namespace."""
    return socket.socket(socket.AF_INET, socket.SOCK_STREAM)


class PortForwarder:
    """Forwards TCP connections from ``host:port`` to ``target_host:target_port`` (both IPv4).

    ``near`` and ``far`` create the listening and the outgoing sockets, possibly in different network namespaces.
    ``per_peer`` limits the connections per client address. ``source`` maps a client's address to the one from which its
    connection is forwarded. A ``relay`` decides what the target gets.
    """

    def __init__(
        self,
        host: str,
        port: int,
        target_host: str,
        target_port: int,
        *,
        near: SocketMaker = local_socket,
        far: SocketMaker = local_socket,
        per_peer: int = MAX_CONNECTIONS_PER_PEER,
        source: Callable[[str], str] | None = None,
        relay: Relay | None = None,
    ) -> None:
        self._relay = relay
        self._source = source
        self._listen = (host, port)
        self._target = (target_host, target_port)
        self._near = near
        self._far = far
        self._per_peer = per_peer
        self._socket: socket.socket | None = None
        self._server: asyncio.Server | None = None
        self._open: set[asyncio.Task[None]] = set()
        self._peers: Counter[str] = Counter()

    @property
    def port(self) -> int:
        assert self._server is not None, "known once started"
        return int(self._server.sockets[0].getsockname()[1])

    def listen(self) -> int:
        """Open the port ahead of ``start``, and return its number. Clients wait until then."""
        sock = self._near()
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind(self._listen)
            sock.listen()
        except BaseException:
            sock.close()
            raise
        self._socket = sock
        return int(sock.getsockname()[1])

    async def start(self, host: Host) -> None:
        del host
        if self._socket is None:
            self.listen()
        try:
            self._server = await asyncio.start_server(self._serve, sock=self._socket)
        except BaseException:
            await self.stop()
            raise
        self._socket = None  # the server owns it

    async def stop(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
        if self._server is None:
            return
        self._server.close()
        tasks = list(self._open)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._server = None

    async def carry(self, connection: socket.socket) -> None:
        """Forward a connection that another process has accepted, until it ends or the caller is cancelled."""
        await self._serve(*await asyncio.open_connection(sock=connection))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        peer = str((writer.get_extra_info("peername") or ("",))[0])
        if len(self._open) >= MAX_CONNECTIONS or self._peers[peer] >= self._per_peer:
            writer.transport.abort()
            return
        self._peers[peer] += 1
        task = asyncio.current_task()
        assert task is not None
        self._open.add(task)
        try:
            await self._forward(reader, writer, peer)
        except OSError as error:
            logger.info("a connection to %s:%d was dropped: %s", *self._target, error)
        except asyncio.CancelledError:  # by ``stop``; asyncio would log a traceback for a handler that ends cancelled
            writer.transport.abort()
        finally:
            self._open.discard(task)
            self._peers[peer] -= 1
            if not self._peers[peer]:
                del self._peers[peer]
            writer.close()

    async def _far_socket(self) -> socket.socket:
        return self._far()

    async def _connect(self, peer: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        sock = await self._far_socket()
        try:
            sock.setblocking(False)
            if self._source is not None:
                sock.bind((self._source(peer), 0))
            elif is_lendable(*self._target):
                mark_as_own(sock)
            await asyncio.get_running_loop().sock_connect(sock, self._target)
            return await asyncio.open_connection(sock=sock)
        except BaseException:
            sock.close()
            raise

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, peer: str) -> None:
        far_reader, far_writer = await self._connect(peer)
        try:
            await self._exchange(reader, writer, far_reader, far_writer)
        except* OSError as errors:
            raise OSError(str(errors.exceptions[0])) from errors
        finally:
            far_writer.close()

    async def _exchange(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        far_reader: asyncio.StreamReader,
        far_writer: asyncio.StreamWriter,
    ) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(
                self._relay(reader, writer, far_writer) if self._relay else copy_stream(reader, far_writer)
            )
            group.create_task(copy_stream(far_reader, writer))


async def copy_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, first: bytes = b"") -> None:
    """Copy one direction until EOF, and propagate it as a half-close. ``first`` has been read from it already."""
    data = first or await reader.read(CHUNK)
    while data:
        if writer.is_closing():  # uvloop would raise a RuntimeError
            raise ConnectionResetError("the other side has closed the connection")
        writer.write(data)
        await writer.drain()
        data = await reader.read(CHUNK)
    with contextlib.suppress(OSError):  # the other side may have closed already
        if not writer.is_closing():
            writer.write_eof()
