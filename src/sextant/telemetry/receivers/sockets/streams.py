"""A TCP server for receive-only stream protocols."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from sextant.telemetry.component import Settings
from sextant.telemetry.net.listeners import ReloadableListener
from sextant.wire.tls import ServerTLS


@dataclass(frozen=True, slots=True)
class ConnectionAddresses:
    """The local and peer addresses of a TCP connection, each a host and a port."""

    peer: tuple[str, int]
    own: tuple[str, int]


Serve = Callable[[asyncio.StreamReader, ConnectionAddresses], Awaitable[None]]
"""A connection handler, which reads the stream until it ends."""


class StreamServer:
    """A TCP server. Connections beyond the limit are closed at once; 0 means no limit."""

    def __init__(
        self, settings: Settings, endpoint: str, serve: Serve, tls: ServerTLS | None = None, *, limit: int = 0
    ) -> None:
        self._settings = settings
        self._serve = serve
        self._tls = tls
        self._limit = limit
        self._listener = ReloadableListener(settings.kept, endpoint, f"{settings.id}")
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self.writers: dict[asyncio.StreamReader, asyncio.StreamWriter] = {}
        """The other half of each open connection, for protocols that acknowledge."""

    async def start(self) -> None:
        """Begin to listen.

        Raises:
            OSError: the address cannot be bound.

        """
        opened = await self._listener.open(self._tls)
        context = None if self._tls is None else self._tls.context()
        self._server = await asyncio.start_server(self._connected, sock=opened.sock, ssl=context)

    async def stop(self) -> None:
        """Stop listening and close all connections. Safe to call twice, or before ``start``."""
        server, self._server = self._server, None
        if server is not None:
            server.close()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
        self._listener.close()

    @property
    def address(self) -> tuple[str, int]:
        """The host and port that the server listens on."""
        assert self._server is not None, "not started"
        host, port, *_ = self._server.sockets[0].getsockname()
        return host, port

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None, "called by the server"
        if self._limit and len(self._tasks) >= self._limit:
            self._settings.logger.warning("Max connections reached", extra={"max_connections": self._limit})
            writer.close()
            return
        self._tasks.add(task)
        self.writers[reader] = writer
        peer, own = (writer.get_extra_info(name)[:2] for name in ("peername", "sockname"))
        try:
            await self._serve(reader, ConnectionAddresses(peer, own))
        except (ConnectionError, TimeoutError) as error:
            self._settings.logger.debug("Connection ended", extra={"error": str(error)})
        except asyncio.CancelledError:
            if self._server is not None:
                raise
        finally:
            self._tasks.discard(task)
            del self.writers[reader]
            writer.close()
