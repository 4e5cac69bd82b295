"""The node's DNS server, listening on UDP and TCP.

It answers cluster names from the cluster zone, and forwards all others unless it is configured otherwise.
"""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Awaitable, Callable, Collection, Sequence
from pathlib import Path
from typing import cast

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT, SocketOpener, free_socket, host_socket
from sextant._systems.kubernetes.node.dns.resolvconf import HOST_FILE, read_resolv_conf
from sextant._systems.kubernetes.node.dns.resolver import Resolver
from sextant._systems.kubernetes.node.dns.zone import MAX_ALIASES, Zone

TCP_IDLE_SECONDS = 10.0
MAX_FORWARDS = 512
MAX_TCP_CONNECTIONS = 256

__all__ = ["DNS_PORT", "MAX_ALIASES", "DNSServer", "host_resolvers"]

logger = logging.getLogger("sextant.node.dns")


def host_resolvers(resolv_conf: Path = HOST_FILE) -> list[str]:
    """The IPv4 resolvers of the host."""
    return [server for server in read_resolv_conf(resolv_conf).servers if ":" not in server]


class DNSServer:
    """The cluster DNS server on ``host:port``. ``zone`` is called for each query to get the current zone.

    ``upstreams`` are the resolvers for all other names, or a function that returns them. ``sockets`` opens sockets
    in the pods' network. ``aliases`` are other addresses that lead to this server.
    """

    def __init__(
        self,
        host: str,
        port: int,
        zone: Callable[[], Zone],
        upstreams: Sequence[str] | Callable[[], Sequence[str]] = (),
        *,
        sockets: SocketOpener = host_socket,
        aliases: Collection[str] = (),
    ) -> None:
        self._sockets = sockets
        self.host = host
        self.port = port
        known = upstreams if callable(upstreams) else lambda: upstreams
        self._tasks = TaskSet(self._failed)
        self.resolver = Resolver(
            zone, lambda: [one for one in known() if one != host], (host, *aliases), sockets, self._tasks
        )
        self._forwards = 0
        self._connections = 0
        self._udp: asyncio.DatagramTransport | None = None
        self._tcp: asyncio.Server | None = None

    async def start(self, host: Host) -> None:
        del host
        with contextlib.ExitStack() as unused:
            stream = unused.enter_context(free_socket(self._sockets, socket.SOCK_STREAM))
            datagrams = unused.enter_context(free_socket(self._sockets, socket.SOCK_DGRAM))
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                stream.bind((self.host, self.port))
                datagrams.bind(stream.getsockname())
            except OSError as error:
                cause = f"cluster DNS cannot listen on {self.host}:{self.port}: {error.strerror}"
                raise OSError(error.errno, cause) from error
            self.port = stream.getsockname()[1]
            unused.pop_all()
        self._tcp = await asyncio.start_server(self._serve_tcp, sock=stream)
        loop = asyncio.get_running_loop()
        self._udp, _ = await loop.create_datagram_endpoint(lambda: _Datagrams(self), sock=datagrams)

    async def stop(self) -> None:
        if self._udp is not None:
            self._udp.close()
        if self._tcp is not None:
            self._tcp.close()
        await self._tasks.cancel()
        self._udp = self._tcp = None

    def received(self, data: bytes, reply: Callable[[bytes], None]) -> None:
        """Handle the UDP query ``data``: answer it from the cluster zone, or else forward it upstream.

        ``reply`` sends the response to the client. Past ``MAX_FORWARDS`` at a time, a query is refused.
        """
        query = _parse(data)
        if query is None:
            return
        response = self._reply(data, query, over_tcp=False)
        if isinstance(response, bytes):
            reply(response)
        elif self._forwards < MAX_FORWARDS:
            self._forwards += 1
            self._tasks.spawn(self._reply_later(response, reply), name="forward")
        else:
            reply(dns.build_reply(query, dns.Answer(dns.REFUSED, is_authoritative=False)))

    def _reply(self, data: bytes, query: dns.Query, *, over_tcp: bool) -> bytes | Callable[[], Awaitable[bytes]]:
        """Return the reply to a query, or what asks other servers for it. A subclass may answer in its own way."""
        return self.resolver.reply(data, query, over_tcp=over_tcp)

    async def _reply_later(self, ask: Callable[[], Awaitable[bytes]], reply: Callable[[bytes], None]) -> None:
        try:
            reply(await ask())
        finally:
            self._forwards -= 1

    async def _serve_tcp(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._connections >= MAX_TCP_CONNECTIONS:
            writer.transport.abort()
            return
        self._connections += 1
        try:
            await self._answer_stream(reader, writer)
        except OSError, TimeoutError, asyncio.IncompleteReadError:
            return
        finally:
            self._connections -= 1
            writer.close()

    async def _answer_stream(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve DNS over TCP until the client closes, idles too long or sends an invalid message."""
        while True:
            async with asyncio.timeout(TCP_IDLE_SECONDS):
                size = int.from_bytes(await reader.readexactly(2), "big")
                data = await reader.readexactly(size)
            query = _parse(data)
            if query is None:
                return
            response = self._reply(data, query, over_tcp=True)
            reply = response if isinstance(response, bytes) else await response()
            writer.write(len(reply).to_bytes(2, "big") + reply)
            async with asyncio.timeout(TCP_IDLE_SECONDS):
                await writer.drain()
            # Pipelined queries are already buffered, so nothing above need have yielded.
            await asyncio.sleep(0)  # noqa: TID251 - yields to the loop, waits for no time

    def _failed(self, error: BaseException) -> None:
        logger.error("a forwarded query failed", exc_info=error)


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, server: DNSServer) -> None:
        self._server = server
        self._transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.DatagramTransport", transport)

    def datagram_received(self, data: bytes, addr: tuple[str | int, int]) -> None:
        transport = self._transport
        assert transport is not None
        self._server.received(data, lambda reply: transport.sendto(reply, addr))


def _parse(data: bytes) -> dns.Query | None:
    """Parse a query, or return None. Malformed input gets no reply, which prevents reflection attacks."""
    try:
        return dns.parse_query(data)
    except dns.DNSFormatError as error:
        logger.debug("a message was dropped: %s", error)
        return None
