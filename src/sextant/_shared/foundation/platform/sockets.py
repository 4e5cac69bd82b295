"""Socket options and families that not every system has."""

import errno
import os
import socket
import sys
from contextlib import suppress

if sys.platform == "linux":
    import fcntl

_SIOCOUTQNSD = 0x894B


def allow_rebinding(sock: socket.socket) -> None:
    """Let a socket bind to a port whose earlier connections are still in TIME_WAIT.

    Windows allows that anyway. There, SO_REUSEADDR would let it bind to a port on which another server listens.
    """
    if sys.platform != "win32":
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def unsent_bytes(descriptor: int) -> int:
    """Return how much of a TCP socket's output the kernel has yet to send, or 0 if it does not tell."""
    if sys.platform == "linux" and descriptor >= 0:
        with suppress(OSError):  # not a TCP socket
            return int.from_bytes(fcntl.ioctl(descriptor, _SIOCOUTQNSD, bytes(4)), sys.byteorder)
    return 0


def read_remaining(descriptor: int) -> bytes:
    """Return the input that the kernel still has of a non-blocking socket's broken connection. Windows keeps none."""
    pieces: list[bytes] = []
    if sys.platform != "win32":
        with suppress(OSError):  # the connection's error follows the last byte
            while piece := os.read(descriptor, 65536):
                pieces.append(piece)
    return b"".join(pieces)


class _ProactorSocket(socket.socket):
    def shutdown(self, how: int) -> None:
        with suppress(OSError):  # the connection has ended already
            if not self.getsockopt(socket.SOL_SOCKET, socket.SO_LINGER):
                super().shutdown(how)


def for_transport(sock: socket.socket) -> socket.socket:
    """Return a non-blocking socket for an asyncio transport, to be used instead of ``sock``.

    On Windows a transport shuts its socket down before closing it. After the peer's reset that fails, and asyncio
    would log a traceback and leave the socket open. And where SO_LINGER asks for a reset, the peer would see an
    orderly end first.
    """
    if sys.platform == "win32":
        sock = _ProactorSocket(sock.family, sock.type, sock.proto, sock.detach())
    sock.setblocking(False)
    return sock


def unix_family() -> socket.AddressFamily:
    """Return ``AF_UNIX``. Raises OSError on Windows, where Python has none."""
    if sys.platform == "win32":
        raise OSError(errno.EAFNOSUPPORT, "Unix sockets are not available on Windows; use a TCP address")
    return socket.AF_UNIX


def unix_socket() -> socket.socket:
    """Return a new Unix stream socket. Raises OSError on Windows."""
    return socket.socket(unix_family(), socket.SOCK_STREAM)
