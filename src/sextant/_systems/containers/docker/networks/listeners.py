"""Opens one port of the machine for a container. Upstream counterpart: ``docker-proxy``.

The node's process listens on the machine and relays each connection, which works alike with and without root.
"""

import asyncio
import errno
import logging
import socket
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address

from sextant._shared.kube.kinds.hostports import EVERY_ADDRESS, LOOPBACK
from sextant._shared.wire.lent_ports import LENDABLE_PORTS, is_own
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.model.ports import Binding
from sextant._systems.containers.docker.networks.loans import Loan
from sextant._systems.containers.docker.networks.port_rights import (
    Access,
    PortRights,
    require_no_pod_at,
    running_system_at,
)
from sextant._systems.kubernetes.node.net.datagrams import Address, DatagramForwarder
from sextant._systems.kubernetes.node.net.forwarder import MAX_CONNECTIONS, PortForwarder, local_socket
from sextant._systems.kubernetes.node.net.lent_port import LentPortForwarder, refusal_message
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork

logger = logging.getLogger("sextant.docker")
_IPV6_LOOPBACK = "::1"


@dataclass(slots=True)
class Listener:
    """The machine's ``port`` for a binding. If a system lends it, that system answers at ``system_port``."""

    binding: Binding
    port: int
    system_port: int = 0
    resources: AsyncExitStack = field(default_factory=AsyncExitStack)
    on_ipv6: Listener | None = None
    """The same port on ``::1``, which a binding without an address gets while no other asks for it."""


class _ForwarderOfOthers(PortForwarder):
    """Turns Sextant's own clients away, which may have credentials for the system whose port this is."""

    async def _connect(self, peer: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if is_own(peer):
            raise ConnectionRefusedError("the client wants a system of the cluster that is off")
        return await super()._connect(peer)


class Listeners:
    """Opens ports on ``machine``."""

    def __init__(self, daemon: Daemon, machine: MachineNetwork) -> None:
        self._daemon = daemon
        self._machine = machine

    async def open(self, rights: PortRights, binding: Binding, port: int, address: str) -> Listener:
        """Lead the machine's ``port``, or any if it is 0, to the container at ``address``, or raise ``OSError``."""
        access = rights.access(binding, port)
        host_ip = binding.host_ip or LOOPBACK
        target = (address, binding.port)
        listener = Listener(binding, port)
        if not self._machine.is_separate:
            require_no_pod_at(self._daemon, binding.protocol, host_ip, port)
        try:
            if access is Access.BORROWED:
                await self._borrow(listener, target)
                return listener
            kind = f"{binding.protocol}{ip_address(host_ip).version}"
            await self._forward(listener, await self._machine.open_socket(kind), host_ip, target, rights)
            if self._machine.is_separate and kind == "tcp4" and host_ip in (LOOPBACK, EVERY_ADDRESS):
                await self._mirror(listener, target, rights)
            if not binding.host_ip:
                await self._add_ipv6_loopback(listener, target, rights)
        except BaseException:
            await listener.resources.aclose()
            raise
        return listener

    async def _add_ipv6_loopback(self, listener: Listener, target: Address, rights: PortRights) -> None:
        """Answer the clients that resolve ``localhost`` only to ``::1``. The port works without that."""
        twin = Listener(listener.binding._replace(host_ip=_IPV6_LOOPBACK), listener.port)
        listener.resources.push_async_callback(twin.resources.aclose)
        try:
            rights.access(twin.binding, twin.port)
            sock = await self._machine.open_socket(f"{twin.binding.protocol}6")
            await self._forward(twin, sock, _IPV6_LOOPBACK, target, rights)
        except OSError as error:
            level = logging.WARNING if error.errno == errno.EADDRINUSE else logging.DEBUG  # as without IPv6
            logger.log(level, "the container %s does not get [::1]:%d: %s", rights.container.name, twin.port, error)
        else:
            listener.on_ipv6 = twin

    async def _mirror(self, listener: Listener, target: Address, rights: PortRights) -> None:
        """Listen on the node's own loopback too, where the engine looks for a registry at ``localhost``."""
        if row := running_system_at(self._daemon.node.port_table, "tcp", LOOPBACK, listener.port):
            if listener.port in LENDABLE_PORTS:
                return  # a private cluster's system, whose only clients are Sextant's
            raise OSError(errno.EBUSY, f"address already in use: the port is {row.reason}")
        require_no_pod_at(self._daemon, "tcp", LOOPBACK, listener.port)
        try:
            await self._forward(listener, socket.socket(), LOOPBACK, target, rights)
        except OSError as error:
            raise OSError(errno.EBUSY, f"{str(error.strerror).lower()} in the node's network") from error

    async def _forward(
        self, listener: Listener, sock: socket.socket, host_ip: str, target: Address, rights: PortRights
    ) -> None:
        place = (host_ip, listener.port)
        forwarder: PortForwarder | DatagramForwarder
        try:
            if sock.family == socket.AF_INET6:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            if sock.type == socket.SOCK_STREAM:
                forwarder = _tcp_forwarder(sock, place, target, rights, listener.binding)
                forwarder.listen()
            else:
                sock.bind(place)
                forwarder = DatagramForwarder(place, target, partial(socket.socket, type=socket.SOCK_DGRAM), sock)
        except OSError:
            sock.close()
            raise
        listener.port = sock.getsockname()[1]
        listener.resources.push_async_callback(forwarder.stop)
        await forwarder.start(self._daemon.context.host)

    async def _borrow(self, listener: Listener, target: Address) -> None:
        forwarder = PortForwarder(LOOPBACK, listener.port, *target, per_peer=MAX_CONNECTIONS)
        loan = Loan(self._daemon, self._machine, listener.port, forwarder)
        listener.resources.push_async_callback(loan.stop)
        await loan.start()
        listener.system_port = await loan.open_spare_port()


def _tcp_forwarder(
    sock: socket.socket, place: Address, target: Address, rights: PortRights, binding: Binding
) -> PortForwarder:
    port = place[1]
    access = rights.access(binding, port)
    if access is Access.NO_REGISTRY_REQUESTS and (project := rights.container.extension):
        refuse = partial(refusal_message, port, project.namespace, project.service)
        return LentPortForwarder(port, target, local_socket, refuse, near=lambda: sock)
    kind = _ForwarderOfOthers if access is Access.NO_OWN_CLIENTS else PortForwarder
    return kind(*place, *target, near=lambda: sock, per_peer=MAX_CONNECTIONS)
