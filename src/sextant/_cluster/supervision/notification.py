"""Receiving a child process's readiness notification through sd_notify(3)."""

import asyncio
import contextlib
import secrets
import socket


class ReadySocket:
    """A readiness notification socket. ``address`` is the child's ``NOTIFY_SOCKET``."""

    def __init__(self) -> None:
        # an abstract address needs no file; nobody else knows it
        name = f"sextant-{secrets.token_hex(12)}"
        self.address = f"@{name}"
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
        self._socket.bind(f"\0{name}")
        self.pings = 0
        """The number of ``WATCHDOG=1`` messages received."""
        self._ready = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._socket, self._read)

    def _read(self) -> None:
        with contextlib.suppress(BlockingIOError):
            states = self._socket.recv(4096).split(b"\n")
            self.pings += b"WATCHDOG=1" in states
            if b"READY=1" in states:
                self._ready.set()

    async def ready(self) -> None:
        """Return when the child has sent ``READY=1``."""
        await self._ready.wait()

    def close(self) -> None:
        self._loop.remove_reader(self._socket)
        self._socket.close()
