"""One side of a relayed TCP connection. Bytes pass unchanged, so TLS stays end to end."""

import asyncio
from collections.abc import Callable
from typing import cast

from sextant._shared.wire.http.sockets import keep_alive


class Relay(asyncio.Protocol):
    """Writes what it receives to its peer, with back-pressure. When either side ends, so does the other.

    It reads nothing until ``pair`` has given it a peer. ``on_made`` is called once it is connected.
    """

    def __init__(self, on_made: Callable[[Relay], None] | None = None) -> None:
        self.closed = asyncio.Event()
        self._on_made = on_made
        self._transport: asyncio.Transport
        self._peer: asyncio.Transport | None = None
        self._early = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not registered as one
        keep_alive(transport)
        if self._on_made is not None:
            self._on_made(self)

    def pair(self, other: Relay) -> None:
        """Relay in both directions between this connection and ``other``."""
        for source, target in ((self, other), (other, self)):
            source._send_to(target._transport)  # noqa: SLF001 - of the same class

    def _send_to(self, peer: asyncio.Transport) -> None:
        self._peer = peer
        if self._transport.is_closing():
            peer.close()
            return
        self._transport.resume_reading()
        early, self._early = self._early, b""
        if early:
            self.data_received(early)

    def data_received(self, data: bytes) -> None:
        if self._peer is None:
            self._early += data
            self._transport.pause_reading()
        elif not self._peer.is_closing():
            self._peer.write(data)

    def pause_writing(self) -> None:
        if self._peer is not None and not self._peer.is_closing():
            self._peer.pause_reading()

    def resume_writing(self) -> None:
        if self._peer is not None and not self._peer.is_closing():
            self._peer.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        self.closed.set()
        if self._peer is not None:
            self._peer.close()  # after it has sent what it holds

    def abort(self) -> None:
        """Close at once, dropping unsent data."""
        self._transport.abort()
