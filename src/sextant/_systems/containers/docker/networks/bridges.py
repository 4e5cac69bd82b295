"""The networks in the kernel: bridges, veth pairs and firewall rules. They outlast the node's process."""

import asyncio
import logging
import socket
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from itertools import count
from pathlib import Path

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.linux.netns import open_socket, run_inside
from sextant._shared.foundation.linux.nftables import CHECK_SECONDS, GLANCE_SECONDS, is_in_kernel
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import output_of
from sextant._shared.kube.kinds.docker_networks import BRIDGE_PREFIX, BRIDGES
from sextant._systems.containers.docker.container import Endpoint
from sextant._systems.containers.docker.networks import rules
from sextant._systems.containers.docker.networks.endpoints import mac_address
from sextant._systems.containers.docker.networks.network import MTU, Network
from sextant._systems.containers.runtime.net.bridge import veth_name
from sextant._systems.containers.runtime.net.hostfirewall import firewall_version, let_through, take_back
from sextant._systems.containers.runtime.net.netlink import RouteSocket

logger = logging.getLogger("sextant.docker")


class Bridges:
    """The bridges of the networks that have been used. ``cluster`` has the ranges of pods and Services."""

    def __init__(
        self,
        cluster: Sequence[IPv4Network],
        default_mtu: int,
        pods: Callable[[], rules.PodNetwork | None] = lambda: None,
    ) -> None:
        self._pods = pods
        self.cluster = cluster
        self.networks: dict[str, Network] = {}
        """The networks that have a bridge, by ID."""
        self.ports: dict[str, list[rules.GatewayPort]] = {}
        """By container ID. A change takes effect with ``write_rules``."""
        self.public_ports: dict[str, list[rules.PublicPort]] = {}
        """The same for the ports that other machines reach."""
        self._default_mtu = default_mtu
        self._seal = TableSeal(rules.TABLE)
        self._written = rules.REMOVAL
        self._writing = asyncio.Lock()
        self._changing = asyncio.Lock()
        self._firewall_version: int | None = None

    async def adopt(self, networks: Iterable[Network]) -> None:
        """Take over the bridges of an earlier process, and delete those whose network is gone."""
        existing = _existing_bridges()
        self.networks = {network.id: network for network in networks if network.bridge in existing}
        for name in existing - {network.bridge for network in self.networks.values()}:
            await delete_link(name)

    async def ensure(self, *networks: Network) -> None:
        """Create the bridges that are missing, after the rules that guard them."""
        async with self._changing:
            if not self.networks:
                await self._pass_firewall()
            self.networks |= {network.id: network for network in networks}
            await self.write_rules()
            await asyncio.to_thread(self._make_bridges, networks)

    async def remove(self, network: Network) -> None:
        async with self._changing:
            if network.id in self.networks:
                await delete_link(network.bridge)
                del self.networks[network.id]
                await self.write_rules()

    async def plug(self, network: Network, endpoint: Endpoint, netns: Path) -> None:
        """Give a network namespace the interface of an endpoint."""
        with RouteSocket() as outside:
            await asyncio.to_thread(run_inside, netns, partial(self._add_interface, outside, network, endpoint, netns))

    async def write_rules(self) -> None:
        async with self._writing:
            ports = [port for ports in self.ports.values() for port in ports]
            public = [port for ports in self.public_ports.values() for port in ports]
            script = rules.ruleset(self.networks.values(), ports, self.cluster, self._pods(), public)
            is_lost = bool(self.networks) and (not is_in_kernel(rules.TABLE) or self._seal.is_broken())
            if script != self._written or is_lost:
                with self._seal.writing():
                    await output_of("nft", "-f", "-", stdin=script.encode())
                self._written = script

    async def keep_rules(self, clock: Clock) -> None:
        """Keep the rules in place, since a firewall may be reloaded and a real Docker may start later."""
        await self._follow_firewall()
        check_at = clock.monotonic() + CHECK_SECONDS
        async for attempt in every(
            GLANCE_SECONDS,
            "rules of Docker's networks",
            clock,
            logger,
            complaint="the rules of Docker's networks cannot be written",
        ):
            with attempt:
                if clock.monotonic() >= check_at:
                    check_at = clock.monotonic() + CHECK_SECONDS
                    await self._follow_firewall()
                await self.write_rules()

    async def _follow_firewall(self) -> None:
        if self.networks and (self._firewall_version is None or self._firewall_version != firewall_version()):
            await self._pass_firewall()

    async def _pass_firewall(self) -> None:
        version = firewall_version()
        try:
            await let_through(BRIDGES)
        except OSError as error:
            logger.warning("the machine's firewall may keep containers from each other: %s", error)
        else:
            self._firewall_version = version

    def _mtu(self, network: Network) -> int:
        return int(network.options.get(MTU, self._default_mtu))

    def _make_bridges(self, networks: Iterable[Network]) -> None:
        with RouteSocket() as route:
            for network in networks:
                if not route.index(network.bridge):
                    route.add_bridge(network.bridge, self._mtu(network))
                index = route.index(network.bridge)
                for pool in network.pools:
                    route.add_address(index, pool.bridge_address)
                route.set_up(index)

    def _add_interface(self, outside: RouteSocket, network: Network, endpoint: Endpoint, netns: Path) -> None:
        """Create and configure a veth pair. The calling thread is in ``netns``."""
        with RouteSocket() as inside, netns.open("rb") as namespace:
            name = next(name for name in map("eth{}".format, count()) if not inside.index(name))
            outside.add_veth(veth_name(endpoint.id), name, namespace.fileno(), self._mtu(network))
            port = outside.index(veth_name(endpoint.id))
            outside.set_up(port, master=outside.index(network.bridge))
            outside.set_hairpin(port)  # for the container's own published ports
            with suppress(FileNotFoundError):  # the kernel has no IPv6
                Path(f"/proc/sys/net/ipv6/conf/{name}/disable_ipv6").write_text("1")
            Path(f"/proc/sys/net/ipv4/conf/{name}/arp_notify").write_text("1")  # the address may have had another MAC
            index = inside.index(name)
            inside.add_address(index, IPv4Interface((endpoint.address, endpoint.prefix_length)))
            for address in endpoint.link_local_addresses:
                inside.add_address(index, IPv4Interface((address, 16)))
            inside.set_up(index, address=bytes.fromhex(mac_address(endpoint).replace(":", "")))


def set_default_route(netns: Path, gateway: str) -> None:
    with RouteSocket(open_socket(netns, socket.AF_NETLINK, socket.SOCK_RAW)) as inside:
        inside.add_default_route(IPv4Address(gateway), 0)  # the kernel finds the interface


async def delete_link(name: str) -> None:
    def delete() -> None:
        with RouteSocket() as route:
            route.discard_link(name)

    await asyncio.to_thread(delete)


async def remove_bridges() -> None:
    """Delete all of the engine's bridges and rules, once no container runs."""
    names = _existing_bridges()
    if names or is_in_kernel(rules.TABLE):
        await take_back(BRIDGES)
        for name in names:
            await delete_link(name)
        await output_of("nft", "-f", "-", stdin=rules.REMOVAL.encode())


def _existing_bridges() -> set[str]:
    return {name for _, name in socket.if_nameindex() if name.startswith(BRIDGE_PREFIX)}
