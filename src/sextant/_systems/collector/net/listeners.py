"""Listening sockets that stay open across a configuration reload, so that no connection is refused."""

import socket
from collections.abc import Hashable
from ipaddress import ip_address

from sextant._shared.wire.http.accept import TCPListener, bind_tcp
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.collector.reload_state import ReloadState


def host_and_port(endpoint: str) -> tuple[str, int]:
    """Parse an endpoint of the form ``host:port``, ``[::1]:port`` or ``:port``.

    Raises:
        ValueError: it has none of these forms.

    """
    host, colon, port = endpoint.rpartition(":")
    if not colon or not port.isdigit() or int(port) > 65535:
        raise ValueError(f'invalid endpoint "{endpoint}": want host:port')
    return host.removeprefix("[").removesuffix("]"), int(port)


class ReloadableListener:
    """A listening socket for the server ``owner`` that survives reloads. Call ``close`` when the server has stopped.

    An automatically assigned port stays the same for that owner.
    """

    def __init__(self, kept: ReloadState, endpoint: str, owner: str = "") -> None:
        self._kept = kept
        self._host, self._port = host_and_port(endpoint)
        self._key: Hashable = ("tcp", self._host, self._port or owner)
        self._socket: socket.socket | None = None

    async def open(self, tls: ServerTLS | None = None, *, free_bind: bool = False) -> TCPListener:
        """Return the listener, reusing the socket of a component that is being replaced if there is one.

        With ``free_bind``, the address is bound even if no interface has it yet (``IP_FREEBIND``).

        Raises:
            OSError: the address cannot be bound.

        """
        bound = None
        if not self._kept.users(self._key):
            bound = await bind_tcp(TCPListener(self._host, self._port, free_bind=free_bind))
        self._socket = self._kept.take(self._key, lambda: _given(bound))
        return TCPListener(self._host, self._port, tls, self._socket.dup())

    def close(self) -> None:
        """Close the socket unless another component still serves on it. Safe to call twice, or before ``open``."""
        sock, self._socket = self._socket, None
        if sock is not None and self._kept.give_back(self._key):
            sock.close()


def _given(bound: socket.socket | None) -> socket.socket:
    if bound is None:
        raise RuntimeError("a kept socket was given back meanwhile")
    return bound


def is_everywhere(host: str) -> bool:
    """Whether ``host`` is a wildcard address, which listens on all interfaces."""
    try:
        return not host or ip_address(host).is_unspecified
    except ValueError:
        return False
