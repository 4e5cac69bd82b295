"""The HTTP server component, with graceful shutdown."""

import asyncio
import logging
from collections.abc import Sequence

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.wire.http.accept import Acceptor, SocketFile, TCPListener, UnixListener, bind_tcp, bind_unix
from sextant._shared.wire.http.host_guard import DEFAULT_GUARD, HostGuard
from sextant._shared.wire.http.messages import Handler
from sextant._shared.wire.http.observer import Observer
from sextant._shared.wire.http.refusal import refusing_downloads_of_builds
from sextant._shared.wire.http.state import ConnectionLimiter, ServerState, Stats
from sextant._shared.wire.http.stream_handlers import StreamHandler
from sextant._shared.wire.http.timers import TimerWheel
from sextant._shared.wire.limits import Limits
from sextant._shared.wire.local_users import AllowedUsers
from sextant._shared.wire.tls import ReloadingContext

__all__ = ["HttpServer", "Stats", "TCPListener", "UnixListener"]


class HttpServer:
    """A component that calls ``handler`` for every HTTP/1.1 and HTTP/2 request on its listeners.

    ``streams`` is offered each HTTP/2 request first and may serve it without a task, as gRPC does. ``observer`` is
    notified of every completed request. ``guard`` rejects requests from web pages while the server listens only on
    loopback; pass None for a server that authenticates. In a cluster's system, TCP listeners serve only the local users
    whom the cluster allows.

    ``stop`` closes the listeners and idle connections, ends streams gracefully, cancels upgraded connections, waits up
    to ``limits.drain_seconds`` for requests in flight, and aborts the rest.
    """

    def __init__(
        self,
        handler: Handler,
        listeners: Sequence[TCPListener | UnixListener],
        limits: Limits | None = None,
        clock: Clock | None = None,
        *,
        streams: StreamHandler | None = None,
        observer: Observer | None = None,
        guard: HostGuard | None = DEFAULT_GUARD,
    ) -> None:
        self._handler = handler
        self._guard = guard
        self._streams = streams
        self._observer = observer
        self._listeners = listeners
        self._limits = limits or Limits()
        self._clock = clock or SystemClock()
        self._knows_users = False
        """Whether one of its ports serves clients for the local user that they run as."""
        self._acceptors: list[Acceptor] = []
        self._socket_files: list[SocketFile] = []
        self._state: ServerState | None = None
        self._is_stopped = False
        self._logger = logging.getLogger("sextant.wire.http")
        self.addresses: list[tuple[str, int] | str] = []
        """The bound address of each listener, in order. Set when the server starts."""
        self.stats = Stats()

    async def start(self, host: Host) -> None:
        state = ServerState(
            handler=self._handler,
            limits=self._limits,
            clock=self._clock,
            loop=asyncio.get_running_loop(),
            logger=self._logger,
            wheel=TimerWheel(self._limits.resolution_seconds),
            admission=ConnectionLimiter(self._limits),
            stats=self.stats,
            stream_handler=self._streams,
            observer=self._observer,
        )
        self._state = state
        try:
            for listener in self._listeners:
                await self._listen(state, listener)
        except BaseException:
            await self._close_listeners()
            raise
        host.spawn(self._turn_wheel(state), name="http timers")
        for acceptor in self._acceptors:
            host.spawn(acceptor.watch(), name="http accept")
        host.report(Status.READY)

    async def stop(self) -> None:
        state = self._state
        if state is None or self._is_stopped:
            return
        self._is_stopped = True
        await self._close_listeners()
        state.begin_draining()
        try:
            async with asyncio.timeout(self._limits.drain_seconds):
                await state.quiet.wait()
        except TimeoutError:
            self._logger.info("%d connections did not end in time: aborted", len(state.connections))
        finally:
            await state.abort_all()

    async def _turn_wheel(self, state: ServerState) -> None:
        async for attempt in every(self._limits.resolution_seconds, "connection timeouts", self._clock, state.logger):
            with attempt:
                while state.wheel.advance(self._clock.monotonic()):
                    await self._clock.sleep(0)

    async def _listen(self, state: ServerState, listener: TCPListener | UnixListener) -> None:
        if isinstance(listener, UnixListener):
            self._acceptors.append(Acceptor(state, bind_unix(listener), None))
            self._socket_files.append(SocketFile(listener))
            self.addresses.append(listener.path)
            return
        tls = (
            None
            if listener.tls is None
            else ReloadingContext(listener.tls, self._keep_certificate, http2=self._limits.http2)
        )
        sock = await bind_tcp(listener)
        users = None if listener.serves_every_user else AllowedUsers.from_environment()
        self._acceptors.append(Acceptor(state, sock, tls, users))
        host, port = sock.getsockname()[:2]
        self.addresses.append((host, port))
        handler = self._handler
        if self._guard is not None:
            bound = [address[0] for address in self.addresses if isinstance(address, tuple)]
            handler = self._guard.protect(handler, bound, trusts_local_users=users is not None)
        self._knows_users |= users is not None
        state.handler = refusing_downloads_of_builds(handler) if self._knows_users else handler

    def _keep_certificate(self, error: Exception) -> None:
        self._logger.error("changed certificate cannot be loaded, the old one stays in use: %s", error)

    async def _close_listeners(self) -> None:
        for acceptor in self._acceptors:
            await acceptor.stop()
        self._acceptors.clear()
        for file in self._socket_files:
            file.remove()
        self._socket_files.clear()
