"""A plain UDP proxy. Upstream counterpart: the UDP half of ``docker-proxy``."""

import asyncio
import logging
import socket
from collections.abc import Callable

from sextant._shared.foundation.component import Host

MAX_CLIENTS = 128
MAX_DATAGRAM_BYTES = 65535

logger = logging.getLogger("sextant.node.forwarder")

type Address = tuple[str, int]


class DatagramForwarder:
    """Forwards datagrams from ``address`` to ``target``, and the replies back.

    Each client gets a socket from ``far``, which tells whose a reply is. Past ``MAX_CLIENTS``, the client that has been
    silent for longest loses its socket. A datagram that cannot be sent at once is dropped. ``listener`` is a
    socket that is bound to ``address`` already.
    """

    def __init__(
        self, address: Address, target: Address, far: Callable[[], socket.socket], listener: socket.socket | None = None
    ) -> None:
        self.address = address
        self._target = target
        self._far = far
        self._listener = listener
        self._clients: dict[Address, socket.socket] = {}

    async def start(self, host: Host) -> None:
        del host
        self._listener = self._listener or bound_socket(self.address)
        self.address = self._listener.getsockname()
        read_with(self._listener, self._forward)

    async def stop(self) -> None:
        while self._clients:
            close(self._clients.popitem()[1])
        if self._listener is not None:
            close(self._listener)
            self._listener = None

    def _forward(self, data: bytes, client: Address) -> None:
        self._clients[client] = self._clients.pop(client) if client in self._clients else self._connect(client)
        if len(self._clients) > MAX_CLIENTS:
            close(self._clients.pop(next(iter(self._clients))))
        self._clients[client].send(data)

    def _connect(self, client: Address) -> socket.socket:
        listener = self._listener
        assert listener is not None, "it has just received a datagram"
        sock = self._far()
        try:
            sock.connect(self._target)
        except OSError:
            sock.close()
            raise
        read_with(sock, lambda reply, _: listener.sendto(reply, client))
        return sock


def bound_socket(address: Address) -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        sock.bind(address)
    except OSError:
        sock.close()
        raise
    return sock


def read_with(sock: socket.socket, handle: Callable[[bytes, Address], object]) -> None:
    """Have the event loop ``handle`` each datagram of a socket, with its sender, until ``close``."""

    def receive() -> None:
        try:
            handle(*sock.recvfrom(MAX_DATAGRAM_BYTES))
        except OSError as error:
            logger.debug("a datagram was dropped: %s", error)
            # After an error that ICMP has reported, uvloop no longer polls the socket.
            loop.remove_reader(sock.fileno())
            loop.add_reader(sock.fileno(), receive)

    loop = asyncio.get_running_loop()
    sock.setblocking(False)
    loop.add_reader(sock.fileno(), receive)


def close(sock: socket.socket) -> None:
    asyncio.get_running_loop().remove_reader(sock.fileno())
    sock.close()
