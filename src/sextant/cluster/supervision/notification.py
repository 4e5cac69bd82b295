"""Hearing from a child process that it serves, as systemd does: sd_notify(3)."""

import asyncio
import secrets
import socket


class ReadySocket:
    """``address`` is the child's ``NOTIFY_SOCKET``."""

    def __init__(self) -> None:
        # an abstract address needs no file; nobody else knows it
        name = f"sextant-{secrets.token_hex(12)}"
        self.address = f"@{name}"
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
        self._socket.bind(f"\0{name}")

    async def ready(self) -> None:
        """Return when the child has said so."""
        while "READY=1" not in (await asyncio.get_running_loop().sock_recv(self._socket, 4096)).decode().split("\n"):
            pass

    def close(self) -> None:
        self._socket.close()
