"""Forwarding DNS queries to upstream resolvers, over the client's transport, or over TCP for a full answer."""

import asyncio
import logging
import random
import socket
from collections.abc import Callable, Sequence

from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.wire.http.accept import IP_FREEBIND
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.resolvconf import STUB

FORWARD_SECONDS = 2.0
MIN_ATTEMPTS = 3
"""Resolvers are asked a second time until there have been this many attempts, since a datagram may be lost."""
DNS_PORT = 53
_HEALTH_CHECK_SECONDS = 1.0
_NO_ANSWER = (TimeoutError, OSError, asyncio.IncompleteReadError)

logger = logging.getLogger("sextant.node.dns")

type SocketOpener = Callable[[int], socket.socket]
"""Opens an IPv4 socket of the given type, such as ``SOCK_DGRAM``, in some network namespace."""


def host_socket(kind: int) -> socket.socket:
    """Open an IPv4 socket in this process's network namespace."""
    return socket.socket(socket.AF_INET, kind)


def free_socket(sockets: SocketOpener, kind: int) -> socket.socket:
    """Open a socket that can be bound to an address before an interface has it."""
    sock = sockets(kind)
    sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
    return sock


def endpoint_of(upstream: str) -> tuple[str, int]:
    """Split a resolver address into host and port, by default 53.

    It accepts ``1.1.1.1``, ``1.1.1.1:5353``, ``fd00::1`` and ``[fd00::1]:5353``.
    """
    host, colon, port = upstream.rpartition(":")
    if colon and port.isdigit() and (":" not in host or host.endswith("]")):
        return host.strip("[]"), int(port)
    return upstream.strip("[]"), DNS_PORT


class Forwarder:
    """A DNS forwarder. ``upstreams`` is called for each query and returns the resolvers in order of preference.

    With ``is_sticky``, the one that answered last is asked first. ``sockets`` opens the sockets to IPv4 resolvers that
    are not on loopback; with ``is_confined``, to all resolvers.

    As in CoreDNS, a resolver that misses a query gets a health check, which runs in ``tasks``. If it misses that too,
    it is asked last until it passes one. So one slow name does not send a private zone's queries to the next resolver.
    """

    def __init__(
        self,
        upstreams: Callable[[], Sequence[str]],
        sockets: SocketOpener = host_socket,
        *,
        is_sticky: bool = False,
        tasks: TaskSet | None = None,
        is_confined: bool = False,
    ) -> None:
        self._is_confined = is_confined
        self._tasks = tasks
        self._down: set[str] = set()
        self._in_check: set[str] = set()
        self._upstreams = upstreams
        self._sockets = sockets
        self._is_sticky = is_sticky
        self._last = ""

    @property
    def has_upstreams(self) -> bool:
        return bool(self._upstreams())

    async def ask(self, data: bytes, query: dns.Query, *, over_tcp: bool) -> bytes:
        """Forward a DNS query upstream and return the first reply, or SERVFAIL if no resolver answers in time.

        ``data`` is the query in wire format, and ``query`` the same query parsed.
        """
        upstreams = self._upstreams()
        if self._is_sticky:
            upstreams = sorted(upstreams, key=self._last.__ne__)
        if "." not in query.name.rstrip("."):  # the stub would ask the LAN by LLMNR, and answer SERVFAIL
            upstreams = sorted(upstreams, key=STUB.__eq__)
        upstreams = sorted(upstreams, key=self._down.__contains__)
        for upstream in self._down.intersection(upstreams):
            self._start_check(upstream, over_tcp=over_tcp)
        for upstream in [*upstreams, *upstreams][: max(len(upstreams), MIN_ATTEMPTS)]:
            try:
                async with asyncio.timeout(FORWARD_SECONDS):
                    reply = await self._exchange(upstream, data, query, over_tcp=over_tcp)
            except _NO_ANSWER as error:
                logger.info("resolver %s did not answer for %s: %s", upstream, query.name, repr(error))
                self._start_check(upstream, over_tcp=over_tcp)
            else:
                self._last = upstream
                return reply
        return dns.build_reply(query, dns.FAILURE)

    def _start_check(self, upstream: str, *, over_tcp: bool) -> None:
        if self._tasks is not None and upstream not in self._in_check:
            self._in_check.add(upstream)
            self._tasks.spawn(self._check(upstream, over_tcp=over_tcp), name="resolver health check")

    async def _check(self, upstream: str, *, over_tcp: bool) -> None:
        """Ask for the root's name servers, without recursion. Any reply will do, also a refusal."""
        data = bytearray(dns.build_query("", dns.NS))
        data[2] = 0  # the flag RD
        try:
            async with asyncio.timeout(_HEALTH_CHECK_SECONDS):
                await self._exchange(upstream, bytes(data), dns.parse_query(bytes(data)), over_tcp=over_tcp)
        except _NO_ANSWER:
            self._down.add(upstream)
        finally:
            self._in_check.discard(upstream)

    async def _exchange(self, upstream: str, data: bytes, query: dns.Query, *, over_tcp: bool) -> bytes:
        exchange = _exchange_tcp if over_tcp else _exchange_udp
        reply = await exchange(await self._connect(upstream, over_tcp=over_tcp), data, query)
        self._down.discard(upstream)
        return reply

    async def _connect(self, upstream: str, *, over_tcp: bool) -> socket.socket:
        (host, port), kind = endpoint_of(upstream), socket.SOCK_STREAM if over_tcp else socket.SOCK_DGRAM
        family, _, _, _, address = socket.getaddrinfo(host, port, type=kind, flags=socket.AI_NUMERICHOST)[0]
        is_local = family != socket.AF_INET or host.startswith("127.")
        sock = socket.socket(family, kind) if is_local and not self._is_confined else self._sockets(kind)
        try:
            sock.setblocking(False)
            if over_tcp:
                await asyncio.get_running_loop().sock_connect(sock, address)
            else:
                sock.connect(address)
        except BaseException:
            sock.close()
            raise
        return sock

    async def records(self, name: str, kind: int) -> list[dns.Record]:
        """Look up the address and CNAME records for ``name`` upstream; empty if it cannot be resolved."""
        answer = await self.look_up(name, kind)
        return [record for record in answer.records if record.type in (dns.A, dns.AAAA, dns.CNAME)]

    async def look_up(self, name: str, kind: int, *, over_tcp: bool = False) -> dns.Answer:
        """Ask for the records of DNS type ``kind``, and again over TCP if the reply is truncated."""
        data = dns.build_query(name, kind)
        query = dns.parse_query(data)
        reply = await self.ask(data, query, over_tcp=over_tcp)
        if dns.is_truncated(reply) and not over_tcp:
            reply = await self.ask(data, query, over_tcp=True)
        try:
            return dns.parse_reply(reply)
        except dns.DNSFormatError as error:
            logger.info("the answer for %s is damaged: %s", name, error)
            return dns.FAILURE


class _Reply(asyncio.DatagramProtocol):
    """A UDP protocol that waits for the reply matching the query's id and question."""

    def __init__(self, query: dns.Query, wire_id: int) -> None:
        self._query = query
        self._wire_id = wire_id
        self.reply: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    def datagram_received(self, data: bytes, addr: tuple[str | int, int]) -> None:
        del addr
        if _is_reply(data, self._query, self._wire_id) and not self.reply.done():
            self.reply.set_result(self._query.id.to_bytes(2, "big") + data[2:])

    def error_received(self, exc: Exception) -> None:
        if not self.reply.done():
            self.reply.set_exception(exc)


def _is_reply(data: bytes, query: dns.Query, wire_id: int) -> bool:
    asked = data[12 : 12 + len(query.question)]
    return data[:2] == wire_id.to_bytes(2, "big") and asked.lower() == query.question.lower()


def _fresh_id() -> int:
    """Return a new query id rather than the client's, so that replies cannot be spoofed."""
    return random.SystemRandom().randrange(65536)


async def _exchange_udp(sock: socket.socket, data: bytes, query: dns.Query) -> bytes:
    wire_id = _fresh_id()
    loop = asyncio.get_running_loop()
    transport, protocol = await loop.create_datagram_endpoint(lambda: _Reply(query, wire_id), sock=sock)
    try:
        transport.sendto(wire_id.to_bytes(2, "big") + data[2:])
        return await protocol.reply
    finally:
        transport.close()


async def _exchange_tcp(sock: socket.socket, data: bytes, query: dns.Query) -> bytes:
    wire_id = _fresh_id()
    reader, writer = await asyncio.open_connection(sock=sock)
    try:
        writer.write(len(data).to_bytes(2, "big") + wire_id.to_bytes(2, "big") + data[2:])
        reply = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
    finally:
        writer.close()
    if not _is_reply(reply, query, wire_id):
        raise OSError("its reply is to another question")
    return query.id.to_bytes(2, "big") + reply[2:]
