"""Listeners: accepting connections, connection limits, TLS handshakes and unix socket files."""

import asyncio
import errno
import os
import socket
import ssl
import stat
from dataclasses import dataclass
from ipaddress import IPv6Address, ip_address
from pathlib import Path

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.concurrency.token_bucket import TokenBucket
from sextant._shared.foundation.platform.loop import HAS_ADD_READER, readable
from sextant._shared.foundation.platform.sockets import allow_rebinding, for_transport, unix_socket
from sextant._shared.wire.http.connection import Connection
from sextant._shared.wire.http.refusal import refusing
from sextant._shared.wire.http.state import ServerState
from sextant._shared.wire.http.tls_transport import SocketTLSTransport, handshake
from sextant._shared.wire.lent_ports import (
    borrower_of,
    hand_over,
    lender_socket,
    listen_for_connections,
    passed_connections,
)
from sextant._shared.wire.local_users import AllowedUsers
from sextant._shared.wire.tls import ReloadingContext, ServerTLS

IP_FREEBIND = 15
BACKLOG = 4096
_OUT_OF_RESOURCES = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
_RESOURCE_PAUSE_SECONDS = 0.5
_PACE_SECONDS = 0.01


@dataclass(frozen=True, slots=True)
class TCPListener:
    """A TCP address to listen on. Port 0 picks a free port; see ``HttpServer.addresses``.

    If ``sock``, an already listening socket, is given, it is used instead. The server closes it on shutdown.
    """

    host: str = "127.0.0.1"
    port: int = 0
    tls: ServerTLS | None = None
    sock: socket.socket | None = None
    free_bind: bool = False
    """Bind even if no interface has the address yet (Linux's ``IP_FREEBIND``)."""
    serves_every_user: bool = False
    """Whether a cluster's system answers all of the machine's users here, as it may if it demands credentials."""


@dataclass(frozen=True, slots=True)
class UnixListener:
    """A unix socket to serve on, with file permissions ``mode``. A stale socket file is replaced; a live one is not."""

    path: str
    mode: int = 0o600


class Acceptor:
    """The accept loop of one listening socket: applies connection limits and TLS, and creates each ``Connection``.

    A peer that does not complete the TLS handshake holds its socket for at most ``handshake_seconds``. A local peer
    that is not one of ``users`` gets a refusal for each request.
    """

    def __init__(
        self, state: ServerState, sock: socket.socket, tls: ReloadingContext | None, users: AllowedUsers | None = None
    ) -> None:
        self._state = state
        self._users = users
        self._socket = sock
        self._tls = tls
        self._borrower = borrower_of(sock)
        self._task = state.loop.create_task(self._accept_all(), name="http accept")
        self._spare_port = None
        if self._borrower is not None:
            self._spare_port = state.loop.create_task(self._serve_spare_port(self._borrower), name="http spare port")
        self._handshakes: set[asyncio.Task[None]] = set()
        rate = state.limits.handshakes_per_second
        self._pace = TokenBucket(rate, rate, state.clock.monotonic()) if tls is not None else None

    async def watch(self) -> None:
        """Wait for the accept loop and raise its error, unless ``stop`` ended it."""
        await asyncio.wait([self._task])
        if not self._task.cancelled():
            self._task.result()

    async def stop(self) -> None:
        """Stop accepting, abort pending handshakes and close the socket. No half-accepted connection remains."""
        loops = [task for task in (self._task, self._spare_port) if task is not None]
        for task in loops:
            task.cancel()
        await asyncio.wait(loops)  # a handshake cancelled before it has begun would leave its socket open
        if self._tls is not None:
            # without a handshake it takes but a moment, and uvloop would close the connection without telling it
            for task in self._handshakes:
                task.cancel()
        await asyncio.wait([self._task, *self._handshakes])
        self._socket.close()

    async def _accept_all(self) -> None:
        state = self._state
        while True:
            while self._pace is not None and not self._pace.take(state.clock.monotonic()):
                state.stats.paced += 1
                await state.clock.sleep(_PACE_SECONDS)  # further connections wait in the backlog
            try:
                sock, address = self._socket.accept()
            except BlockingIOError:
                await readable(self._socket)
                continue
            except ConnectionError:
                continue  # this peer is gone already
            except OSError as error:
                if error.errno not in _OUT_OF_RESOURCES:
                    raise
                state.logger.warning("connections wait: %s", error.strerror)
                await state.clock.sleep(_RESOURCE_PAUSE_SECONDS)
                continue
            if not (self._borrower and hand_over(sock, address[0], self._borrower)):
                self._admit(for_transport(sock), address)
            await state.clock.sleep(0)  # a full backlog must not keep the loop from its other work

    async def _serve_spare_port(self, borrower: Path) -> None:
        """Serve the connections that the borrower of this port takes at another port."""

        async def serve() -> None:
            with listen_for_connections(lender_socket(borrower)) as listener:
                async for sock in passed_connections(listener):
                    self._admit(for_transport(sock), None)

        await guard("the spare port of a lent port", serve, self._state.clock, Backoff(0.5, 60.0), self._state.logger)

    def _admit(self, sock: socket.socket, address: object) -> None:
        state = self._state
        release = state.admission.admit(_counted_address(address))
        if release is None:
            state.stats.refused += 1
            sock.close()
            return
        refusal = self._users.refusal(sock) if self._users is not None else ""
        connection = Connection(state, release, refusing(refusal) if refusal else None)
        task = state.loop.create_task(self._connect(sock, connection), name="http handshake")
        self._handshakes.add(task)
        task.add_done_callback(self._handshakes.discard)
        state.tasks.own(task)

    async def _connect(self, sock: socket.socket, connection: Connection) -> None:
        state = self._state
        try:
            if self._tls is None:
                await state.loop.connect_accepted_socket(lambda: connection, sock)
                return
            self._tls.refresh()
            if HAS_ADD_READER and not state.limits.keeps_tls_buffers:
                await self._connect_unbuffered(sock, self._tls.current, connection)
                return
            await state.loop.connect_accepted_socket(
                lambda: connection,
                sock,
                ssl=self._tls.current,
                ssl_handshake_timeout=state.limits.handshake_seconds,
                ssl_shutdown_timeout=state.limits.linger_seconds,
            )
        except OSError as error:  # ssl.SSLError and timeouts are among them
            state.stats.handshake_failures += 1
            state.logger.debug("TLS handshake failed: %s", error)
        finally:
            connection.give_up_unless_made()

    async def _connect_unbuffered(self, sock: socket.socket, context: ssl.SSLContext, connection: Connection) -> None:
        limits = self._state.limits
        try:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock = context.wrap_socket(sock, server_side=True, do_handshake_on_connect=False)
            async with timeout(self._state.clock, limits.handshake_seconds):
                await handshake(sock)
            SocketTLSTransport(sock, connection, limits.linger_seconds)
        except BaseException:
            sock.close()
            raise


def _counted_address(address: object) -> str:
    """Return the key under which a peer's socket ``address`` counts towards the per-peer connection limit.

    It is the IPv4 address or the IPv6 /64 network, or "" for unix and loopback peers, which have no such limit.
    """
    if not isinstance(address, tuple):
        return ""
    ip = ip_address(address[0].partition("%")[0])
    if isinstance(ip, IPv6Address):
        if ip.ipv4_mapped is None:
            return "" if ip.is_loopback else str(IPv6Address(int(ip) >> 64 << 64))
        ip = ip.ipv4_mapped
    return "" if ip.is_loopback else str(ip)


async def bind_tcp(listener: TCPListener) -> socket.socket:
    """Bind a socket to the listener's address, preferring IPv4 if the host name resolves to several."""
    if listener.sock is not None:
        return listener.sock
    loop = asyncio.get_running_loop()
    found = await loop.getaddrinfo(
        listener.host or None, listener.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    family, kind, protocol, _, address = min(found, key=lambda info: info[0] != socket.AF_INET)
    sock = socket.socket(family, kind, protocol)
    try:
        allow_rebinding(sock)
        if listener.free_bind:
            sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
        sock.bind(address)
        sock.listen(BACKLOG)
        sock.setblocking(False)
    except OSError as error:
        sock.close()
        raise OSError(error.errno, f"cannot listen on {listener.host}:{listener.port}: {error.strerror}") from error
    return sock


def bind_unix(listener: UnixListener) -> socket.socket:
    """Bind a unix socket at the listener's path. Its file mode is set before any client can connect.

    Raises:
        FileExistsError: the path exists and is not a socket, or another server is listening on it.

    """
    path = Path(listener.path)
    if path.exists() or path.is_symlink():
        _remove_stale(path)
    sock = unix_socket()
    try:
        sock.bind(listener.path)
        os.chmod(path, listener.mode)  # noqa: PTH101 - beside bind, which has no Path form
        sock.listen(BACKLOG)
        sock.setblocking(False)
    except BaseException:
        sock.close()
        raise
    return sock


class SocketFile:
    """The socket file of a unix listener, identified by its inode."""

    def __init__(self, listener: UnixListener) -> None:
        self._path = Path(listener.path)
        self._inode = self._path.stat().st_ino

    def remove(self) -> None:
        """Remove the socket file, unless another process has replaced it."""
        if self._path.exists() and self._path.stat().st_ino == self._inode:
            self._path.unlink()


def _remove_stale(path: Path) -> None:
    if not stat.S_ISSOCK(path.lstat().st_mode):
        raise FileExistsError(f"{path} exists and is not a socket")
    with unix_socket() as probe:
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:
            path.unlink()
            return
    raise FileExistsError(f"another server is listening on {path}")
