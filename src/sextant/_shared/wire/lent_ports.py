"""Lends the ports of a cluster's systems, such as 9090, to containers that ask for them.

A system never closes its listener, so nobody else can take the port. A borrower listens on a Unix socket that is named
after the port, and while it does, the system hands it each connection from 127.0.0.1 (``SCM_RIGHTS``). Sextant's own
clients dial these ports from another address of loopback. They reach the system, without knowing of any borrower.

For other clients, the borrower opens a spare port and hands its connections to the system in the same way. The system
thus sees who has connected.
"""

import asyncio
import errno
import os
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

from sextant._shared.foundation.platform.loop import readable
from sextant._shared.foundation.platform.sockets import unix_socket
from sextant._shared.foundation.unix_sockets import short_address

LENT_PORTS_VARIABLE = "SEXTANT_LENT_PORTS"
"""The directory of the borrowers' sockets. Without it, a process lends nothing."""
LENT_PORTS_DIRECTORY = "lent-ports"
LENDABLE_PORTS = frozenset({4317, 4318, 8008, 8033, 8888, 9090, 16686})
"""Not the console's, since a page that a container serves at its origin could steal later sign-ins. Nor those of the
registry and of Alertmanager: the clients of the one, and the other itself, are not Sextant's programs."""
_LOOPBACK = "127.0.0.1"
_OWN_SOURCE = "127.88.0.2"
_IP_BIND_ADDRESS_NO_PORT = 24


def is_lendable(address: str, port: int) -> bool:
    return port in LENDABLE_PORTS and address == _LOOPBACK and sys.platform == "linux"


def mark_as_own(connection: socket.socket) -> None:
    """Make an unconnected socket reach the system at a lendable port, and no borrower."""
    with suppress(OSError):  # it only saves ephemeral ports, and sandboxes such as gVisor lack it
        connection.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
    connection.bind((_OWN_SOURCE, 0))


def is_own(peer: str) -> bool:
    """Whether a client is Sextant's: a marked one, or the relay of a pod (``wire.relayed``)."""
    return peer.startswith("127.") and peer != _LOOPBACK


def borrower_socket(directory: Path, port: int) -> Path:
    return directory / f"{port}.sock"


def lender_socket(borrower: Path) -> Path:
    """Return where the system takes a spare port's connections. Its sandbox may write to that one folder."""
    return borrower.with_suffix("") / "system.sock"


def borrower_of(listener: socket.socket) -> Path | None:
    """Return where the borrower of a listener's port would be, or None if this process does not lend that port."""
    directory = os.environ.get(LENT_PORTS_VARIABLE)
    if not directory or listener.family != socket.AF_INET:
        return None
    address, port = listener.getsockname()
    return borrower_socket(Path(directory), port) if is_lendable(address, port) else None


def hand_over(connection: socket.socket, peer: str, borrower: Path) -> bool:
    """Give an accepted connection away, unless it is Sextant's own or nobody borrows the port. Say if it is gone."""
    if is_own(peer):
        return False
    try:
        pass_connection(connection, borrower)
    except BlockingIOError:
        pass  # the borrower's backlog is full, and its client must not get the system's answer
    except OSError:
        return False
    connection.close()
    return True


def pass_connection(connection: socket.socket, receiver: Path) -> None:
    """Send a copy of a connection to the Unix socket ``receiver``, or raise ``OSError``."""
    if sys.platform != "linux":
        raise OSError(errno.ENOSYS, "ports are lent only on Linux")
    with socket.socket(socket.AF_UNIX) as channel, short_address(receiver) as address:
        channel.setblocking(False)
        channel.connect(address)  # a Unix socket connects or fails at once
        socket.send_fds(channel, [b"."], [connection.fileno()])


def listen_for_connections(path: Path) -> socket.socket:
    """Return a Unix socket for ``passed_connections``. It replaces an earlier one at ``path``."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    listener = unix_socket()
    try:
        with short_address(path) as address:
            listener.bind(address)
        listener.listen(socket.SOMAXCONN)
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    return listener


async def passed_connections(listener: socket.socket) -> AsyncIterator[socket.socket]:
    """Yield the connections that ``pass_connection`` sends to ``listener``."""
    if sys.platform != "linux":
        return
    while True:
        channel, _ = await asyncio.get_running_loop().sock_accept(listener)
        with channel:
            await readable(channel)
            descriptors = socket.recv_fds(channel, 1, 1)[1]
        for descriptor in descriptors:
            os.set_inheritable(descriptor, False)
            yield socket.socket(fileno=descriptor)
