"""Published ports. Upstream counterpart: libnetwork's port mapper and ``docker-proxy``.

The node's process listens on the machine and relays each connection, which works alike with and without root. Other
containers cannot reach the machine's loopback, so a rule leads the same port of their gateway to the container.
"""

import asyncio
import errno
import logging
import socket
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address

from sextant._docker.container import Container
from sextant._docker.daemon import Daemon
from sextant._docker.errors import DockerError
from sextant._docker.model.ports import Binding, bindings, parse_port, parse_range
from sextant._docker.networks.bridges import Bridges
from sextant._docker.networks.rules import GatewayPort
from sextant.api.hostports import EVERY_ADDRESS, LOOPBACK, Claim
from sextant.foundation.conntrack import forget_flows
from sextant.foundation.jsonio import JSONObject
from sextant.node.net._datagrams import DatagramForwarder
from sextant.node.net._machine_network import MachineNetwork
from sextant.node.net.forwarder import MAX_CONNECTIONS, PortForwarder
from sextant.runtime.pods.state import READY

logger = logging.getLogger("sextant.docker")


@dataclass(slots=True)
class _Published:
    """The open ports of one container, which lead to its ``address``."""

    address: str
    forwarders: AsyncExitStack = field(default_factory=AsyncExitStack)
    host_ports: set[tuple[str, int]] = field(default_factory=set)


class Ports:
    """The published ports of all containers."""

    def __init__(self, daemon: Daemon, bridges: Bridges, machine: MachineNetwork) -> None:
        self._daemon = daemon
        self._bridges = bridges
        self._machine = machine
        self._published: dict[str, _Published] = {}

    def target(self, container: Container) -> str:
        """Return the address to which a container's ports lead, or "" if they are closed."""
        published = self._published.get(container.id)
        return published.address if published else ""

    async def publish(self, container: Container, address: str, default_host_ip: str) -> None:
        """Open all ports of a container or none, and fill ``container.ports``. Those that it has there are kept."""
        await self.withdraw(container)
        published = self._published[container.id] = _Published(address)
        shown: JSONObject = dict.fromkeys(f"{port}/{protocol}" for port, protocol in exposed(container))
        at_gateway = []
        try:
            for wanted in _bindings(container):
                key = f"{wanted.port}/{wanted.protocol}"
                entries = shown[key] = shown[key] or []
                binding = wanted._replace(host_ip=wanted.host_ip or default_host_ip)
                if earlier := container.ports.get(key):
                    binding = binding._replace(host_ports=parse_range(earlier[len(entries)]["HostPort"]))
                host_port = await self._open(published, binding)
                entries.append({"HostIp": binding.host_ip or LOOPBACK, "HostPort": str(host_port)})
                if binding.host_ip in ("", EVERY_ADDRESS):
                    at_gateway.append(GatewayPort(binding.protocol, host_port, address, binding.port))
            if at_gateway:
                self._bridges.ports[container.id] = at_gateway
                await self._apply(at_gateway)
        except BaseException:
            await self.withdraw(container)
            raise
        container.ports = shown

    async def withdraw(self, container: Container) -> None:
        if published := self._published.pop(container.id, None):
            await published.forwarders.aclose()
        if at_gateway := self._bridges.ports.pop(container.id, None):
            await self._apply(at_gateway)

    async def close(self) -> None:
        """Close all listeners. The rules stay, as the containers do."""
        while self._published:
            await self._published.popitem()[1].forwarders.aclose()

    async def _apply(self, changed: Sequence[GatewayPort]) -> None:
        """Write the rules. A tracked UDP flow would keep its former target for as long as its client sends."""
        await self._bridges.write_rules()
        if ports := {one.host_port for one in changed if one.protocol == "udp"}:
            gateways = {str(pool.bridge_address.ip) for one in self._bridges.networks.values() for pool in one.pools}
            try:
                await asyncio.to_thread(forget_flows, lambda flow: flow.port in ports and flow.destination in gateways)
            except OSError as error:
                logger.warning("clients of a published port may go on asking a container that is gone: %s", error)

    async def _open(self, published: _Published, binding: Binding) -> int:
        """Listen on the machine, and return the port."""
        if binding.protocol not in ("tcp", "udp"):
            raise DockerError(f"Sextant does not publish {binding.protocol} ports")
        host_ip = binding.host_ip or LOOPBACK
        kind = f"{binding.protocol}{ip_address(host_ip).version}"
        failure = ""
        for candidate in binding.host_ports:
            try:
                if not self._machine.is_separate:
                    self._require_unclaimed(binding.protocol, host_ip, candidate)
                listener = await self._machine.open_socket(kind)
                host_port = await self._forward(published, listener, (host_ip, candidate), binding.port)
            except OSError as error:
                failure = self._explain(error, binding.protocol, host_ip, candidate)
                if error.errno != errno.EADDRINUSE:
                    break
            else:
                published.host_ports.add((binding.protocol, host_port))
                if self._machine.is_separate and kind == "tcp4" and host_ip in (LOOPBACK, EVERY_ADDRESS):
                    await self._mirror(published, host_port, binding.port)
                return host_port
        raise DockerError(failure)

    async def _mirror(self, published: _Published, host_port: int, port: int) -> None:
        """Listen on the node's own loopback too, where the engine looks for a registry at ``localhost``."""
        try:
            self._require_unclaimed("tcp", LOOPBACK, host_port)
            await self._forward(published, socket.socket(), (LOOPBACK, host_port), port)
        except OSError as error:
            logger.warning("port %d is published on the machine, but not in the node's network: %s", host_port, error)

    async def _forward(self, published: _Published, listener: socket.socket, place: tuple[str, int], port: int) -> int:
        """Bind ``listener`` to ``place``, relay from it to the container's ``port``, and return the bound port."""
        target = (published.address, port)
        forwarder: PortForwarder | DatagramForwarder
        try:
            if listener.family == socket.AF_INET6:
                listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            if listener.type == socket.SOCK_STREAM:
                forwarder = PortForwarder(*place, *target, near=lambda: listener, per_peer=MAX_CONNECTIONS)
                forwarder.listen()
            else:
                listener.bind(place)
                forwarder = DatagramForwarder(place, target, partial(socket.socket, type=socket.SOCK_DGRAM), listener)
        except OSError:
            listener.close()
            raise
        host_port: int = listener.getsockname()[1]
        published.forwarders.push_async_callback(forwarder.stop)
        await forwarder.start(self._daemon.context.host)
        return host_port

    def _require_unclaimed(self, protocol: str, host_ip: str, port: int) -> None:
        """Refuse a port of the node that is taken without a socket: a restarting system's, or a pod's host port."""
        claim = Claim("", "hostPort", host_ip, port, protocol.upper())
        for row in self._daemon.node.port_table:
            if row.is_bound and row.overlaps(claim):
                raise OSError(errno.EADDRINUSE, f"address already in use: the port is {row.reason}")
        sandboxes = (one for one in self._daemon.metadata.state.sandboxes.values() if port and one.state == READY)
        for sandbox in sandboxes:
            for mapping in sandbox.config.get("portMappings") or ():
                addresses = {host_ip, mapping.get("hostIp") or EVERY_ADDRESS}
                is_same_port = (mapping.get("hostPort"), mapping.get("protocol") or "TCP") == (port, claim.protocol)
                if is_same_port and (len(addresses) == 1 or EVERY_ADDRESS in addresses):
                    raise OSError(errno.EADDRINUSE, f"address already in use by the pod {sandbox.metadata['name']}")

    def _explain(self, error: OSError, protocol: str, host_ip: str, port: int) -> str:
        is_ours = any((protocol, port) in published.host_ports for published in self._published.values())
        if is_ours and error.errno == errno.EADDRINUSE:
            return f"Bind for {host_ip}:{port} failed: port is already allocated"
        cause = (error.strerror or str(error)).lower()
        if error.errno == errno.EACCES:
            cause += f" (as root: sysctl net.ipv4.ip_unprivileged_port_start={port})"
        return f"Error starting userland proxy: listen {protocol} {host_ip}:{port}: bind: {cause}"


def exposed(container: Container) -> list[tuple[int, str]]:
    """Return the exposed ports with their protocols, in order. Compose and some images expose ranges."""
    texts = container.config.get("ExposedPorts") or ()
    return sorted({(port, text.partition("/")[2].lower() or "tcp") for text in texts for port in parse_range(text)})


def _bindings(container: Container) -> list[Binding]:
    """Return what is to be published. As in Docker, the binding of a port that is not exposed has no effect."""
    ports = set(exposed(container))
    found = [binding for binding in bindings(container.host_config) if (binding.port, binding.protocol) in ports]
    if container.host_config.get("PublishAllPorts"):
        unbound = ports - {(binding.port, binding.protocol) for binding in found}
        found += [Binding(port, protocol, "", parse_range("0")) for port, protocol in sorted(unbound)]
    return found


def summarize(ports: JSONObject) -> Iterator[JSONObject]:
    """Yield ``NetworkSettings.Ports`` as the list of containers shows them."""
    for key, entries in ports.items():
        port, protocol = parse_port(key)
        if not entries:
            yield {"PrivatePort": port, "Type": protocol}
        for entry in entries or ():
            yield {"IP": entry["HostIp"], "PrivatePort": port, "PublicPort": int(entry["HostPort"]), "Type": protocol}
