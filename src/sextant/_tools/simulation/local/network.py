"""The network of a pod with local containers: a namespace of its own or, failing that, the machine's."""

import asyncio
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from sextant._shared.foundation.children.processes import started
from sextant._shared.foundation.linux.listeners import is_served_by
from sextant._shared.foundation.linux.processes import descendants
from sextant._systems.kubernetes.node.net.forwarder import SocketMaker, local_socket
from sextant._tools.simulation.local import namespaces

LOOPBACK = "127.0.0.1"
NAMESPACES_COMMAND = (sys.executable, "-I", "-S", namespaces.__file__)
_ANSWER_SECONDS = 30.0
_HAS_PROC = sys.platform == "linux"


@dataclass(frozen=True, slots=True)
class PodNetwork:
    """A socket from ``socket_for`` reaches the pod at ``address``."""

    address: str = LOOPBACK
    make_socket: SocketMaker = local_socket
    holder: int | None = None
    """The process that holds the namespaces."""
    obstacle: str = ""
    """Why there are no namespaces."""
    reapers: set[int] = field(default_factory=set)
    """The processes below which the pod's containers run."""
    declared_ports: set[int] = field(default_factory=set)
    """Without namespaces: the ports that its containers name, and that were free when they started."""

    def socket_for(self, port: int) -> socket.socket:
        """Return a socket with which to dial ``port``. On the machine's network, it must be a port of the pod."""
        if self.holder is None and not self._listens_on(port):
            raise ConnectionRefusedError(f"no process of the pod listens on port {port}")
        return self.make_socket()

    def _listens_on(self, port: int) -> bool:
        if not _HAS_PROC:
            return port in self.declared_ports
        return is_served_by(descendants(self.reapers), self.address, port)


@asynccontextmanager
async def pod_network(address: str) -> AsyncIterator[PodNetwork]:
    ours, theirs = socket.socketpair()

    def make_socket() -> socket.socket:
        ours.sendall(namespaces.READY)
        descriptors = socket.recv_fds(ours, 1, 1)[1]
        if not descriptors:
            raise ConnectionError("the pod's network is gone")
        return socket.socket(fileno=descriptors[0])

    with ours, theirs:
        command = [*NAMESPACES_COMMAND, "hold", address]
        async with started(command, {}, subprocess.DEVNULL, stdin=theirs.fileno()) as holder:
            theirs.close()
            ours.settimeout(0)
            answer = await asyncio.get_running_loop().sock_recv(ours, 1024)
            ours.settimeout(_ANSWER_SECONDS)
            if not answer:
                raise OSError(f"the holder of the pod's namespaces exited with code {await holder.wait()}")
            is_private = answer == namespaces.READY
            yield PodNetwork(address, make_socket, holder.pid) if is_private else PodNetwork(obstacle=answer.decode())
