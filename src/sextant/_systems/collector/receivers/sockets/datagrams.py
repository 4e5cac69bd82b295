"""A datagram server, for UDP and Unix sockets."""

import asyncio
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from sextant._systems.collector.component import Settings
from sextant._systems.collector.net.listeners import host_and_port

type Receive = Callable[[bytes, Any], None]
"""The callback for each datagram, given its bytes and its sender's address: a host and port, or a path."""

_BUFFER_BYTES: Final = 4 << 20


class DatagramServer:
    """Receives datagrams at a UDP address or, with ``is_unix``, a path. The socket stays open across reloads.

    ``buffer_bytes`` is the size of the socket's receive buffer; 0 means 4 MiB.
    """

    def __init__(
        self,
        settings: Settings,
        endpoint: str,
        receive: Receive,
        *,
        is_unix: bool = False,
        mode: int = 0o622,
        buffer_bytes: int = 0,
    ) -> None:
        self._kept = settings.kept
        self._endpoint = endpoint
        self._receive = receive
        self._is_unix = is_unix
        self._mode = mode
        self._buffer_bytes = min(buffer_bytes, 2**31 - 1) if buffer_bytes > 0 else _BUFFER_BYTES
        self._logger = settings.logger
        self._key = ("unixgram" if is_unix else "udp", endpoint)
        self._socket: socket.socket | None = None
        self._transport: asyncio.DatagramTransport | None = None
        if not is_unix:
            host_and_port(endpoint)

    async def start(self) -> None:
        """Begin to listen.

        Raises:
            OSError: the address cannot be bound.

        """
        self._socket = self._kept.take(self._key, self._bound)
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, self._buffer_bytes)
        except OSError as error:
            self._logger.warning("cannot set the buffer size of %s: %s", self._endpoint, error.strerror)
        loop = asyncio.get_running_loop()
        receive = self._receive
        self._transport, _ = await loop.create_datagram_endpoint(lambda: _Receiver(receive), sock=self._socket.dup())

    def stop(self) -> None:
        """Stop listening. Safe to call twice, or before ``start``."""
        if self._transport is not None:
            self._transport.close()
            self._transport = None
        sock, self._socket = self._socket, None
        if sock is not None and self._kept.give_back(self._key):
            sock.close()
            if self._is_unix:
                Path(self._endpoint).unlink(missing_ok=True)

    @property
    def address(self) -> tuple[str, int]:
        """The host and port that the server listens on."""
        assert self._socket is not None, "not started"
        host, port, *_ = self._socket.getsockname()
        return host, port

    def _bound(self) -> socket.socket:
        if self._is_unix:
            sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            address: Any = self._endpoint
            Path(self._endpoint).unlink(missing_ok=True)
        else:
            host, port = host_and_port(self._endpoint)
            found = socket.getaddrinfo(host or None, port, type=socket.SOCK_DGRAM, flags=socket.AI_PASSIVE)
            family, kind, protocol, _, address = min(found, key=lambda info: info[0] != socket.AF_INET)
            sock = socket.socket(family, kind, protocol)
        try:
            sock.bind(address)
            sock.setblocking(False)
            if self._is_unix:
                Path(self._endpoint).chmod(self._mode)
        except OSError as error:
            sock.close()
            raise OSError(error.errno, f"cannot listen on {self._endpoint}: {error.strerror}") from error
        return sock


class _Receiver(asyncio.DatagramProtocol):
    """The asyncio datagram protocol."""

    def __init__(self, receive: Receive) -> None:
        self._receive = receive

    def datagram_received(self, data: bytes, addr: Any) -> None:
        self._receive(data, addr)
