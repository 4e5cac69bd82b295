"""The worker's first step: it checks the client, and receives its request."""

import marshal
import os
import signal
import socket
import struct
from dataclasses import dataclass
from typing import Any

from sextant._tools.cli.fork_server import fitness, protocol

_CREDENTIALS = struct.Struct("iII")
_REQUEST_SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class Order:
    """A command that is to run. ``request`` is the client's dictionary, and ``descriptors`` are those that it lists."""

    request: dict[str, Any]
    umask: int
    lifeline: int
    folder: int
    descriptors: list[int]


def take_order(connection: socket.socket, imports: fitness.Imports) -> Order | None:
    """Return the client's order, or None if it is not served. A server whose code is outdated is ended."""
    if imports.are_outdated():
        if os.getppid() == imports.pid:
            os.kill(imports.pid, signal.SIGTERM)
        return None
    try:
        return _receive(connection, imports)
    except OSError, EOFError, ValueError:  # the client has gone, or is of another Python
        return None


def _receive(connection: socket.socket, imports: fitness.Imports) -> Order | None:
    pid, uid, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    if uid != os.geteuid():
        return None
    status = fitness.status_of(pid)
    if not fitness.has_same_confinement(pid, status):
        return None
    connection.settimeout(_REQUEST_SECONDS)
    with connection.makefile("rb") as stream:
        size = int.from_bytes(stream.read(protocol.NUMBER_BYTES))
        request = marshal.loads(stream.read(size))  # noqa: S302 - from the same user
    if request.get("interpreter") != protocol.interpreter() or not imports.hold_for(request["environment"]):
        return None
    connection.sendall(os.getpid().to_bytes(protocol.NUMBER_BYTES))
    _, (lifeline, folder, *descriptors), _, _ = socket.recv_fds(connection, 1, protocol.MOST_DESCRIPTORS + 2)
    connection.settimeout(None)
    if len(descriptors) != len(request["descriptors"]):  # too many files are open
        connection.sendall(protocol.HANDED_BACK)
        return None
    return Order(request, int(status[b"Umask"], 8), lifeline, folder, descriptors)
