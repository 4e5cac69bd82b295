"""Sockets of the machine's network, for a node that may run in a network namespace of its own.

A rootless node does, and so does an ephemeral cluster. A process outside then serves a broker for each kind of socket,
with the protocol of ``wire.pod_network``.
"""

import socket
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.wire.pod_network import receive_socket

_AF_NETLINK = 16  # which the module socket has only on Linux
SOCKET_KINDS: dict[str, tuple[int, int]] = {
    "tcp4": (socket.AF_INET, socket.SOCK_STREAM),
    "udp4": (socket.AF_INET, socket.SOCK_DGRAM),
    "tcp6": (socket.AF_INET6, socket.SOCK_STREAM),
    "udp6": (socket.AF_INET6, socket.SOCK_DGRAM),
    "route": (_AF_NETLINK, socket.SOCK_RAW),
}


@dataclass(frozen=True, slots=True)
class MachineNetwork:
    """The machine's network. Its brokers, if there are any, listen in ``directory``."""

    directory: Path

    @property
    def is_separate(self) -> bool:
        """Whether it is another network than the node's."""
        return self.broker("tcp4").exists()

    @property
    def has_systems(self) -> bool:
        """Whether the cluster's systems listen in it, as those of a rootless node do, but no ephemeral cluster's."""
        return not self.is_separate or (self.directory / "keeper.lock").exists()

    def broker(self, kind: str) -> Path:
        return self.directory / f"machine-{kind}.sock"

    async def open_socket(self, kind: str) -> socket.socket:
        """Return an unbound socket of one of the ``SOCKET_KINDS``, or raise ``OSError``."""
        if self.is_separate:
            return await receive_socket(self.broker(kind))
        return socket.socket(*SOCKET_KINDS[kind])
