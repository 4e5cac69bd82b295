"""Listening sockets for pods, on the node's address in the pod network.

Linux accepts a packet for that address on any interface, so binding to it does not keep other machines out. These
sockets therefore close every connection that does not come from a pod's address.
"""

import socket
from ipaddress import IPv4Address, IPv4Interface
from typing import Any

from sextant._shared.wire.http.accept import TCPListener, bind_tcp

SERVICE_NAME, SERVICE_NAMESPACE = "inference", "kube-system"


class PodSocket(socket.socket):
    """A listening socket that accepts only the other addresses of its ``interface``'s network.

    The node's own address is refused too: a web page in a browser on the node would connect from there.
    """

    interface: IPv4Interface

    def accept(self) -> tuple[socket.socket, Any]:
        connection, peer = super().accept()
        address = IPv4Address(peer[0])
        if address not in self.interface.network or address == self.interface.ip:
            connection.close()
            raise ConnectionAbortedError(f"{address} is no pod")
        return connection, peer


async def bind_for_pods(interface: IPv4Interface, port: int) -> PodSocket:
    """Listen on the address of ``interface``, which need not exist yet."""
    bound = PodSocket(fileno=(await bind_tcp(TCPListener(str(interface.ip), port, free_bind=True))).detach())
    bound.interface = interface
    bound.setblocking(False)
    return bound
