"""Puts the steps of BuildKit's builds on the default network, as if they were containers without ports or names."""

import asyncio
import logging
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from sextant._shared.foundation.linux.netns import run_inside
from sextant._systems.containers.docker.container import Endpoint
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.networks import ipam
from sextant._systems.containers.docker.networks.bridges import Bridges, delete_link, set_default_route
from sextant._systems.containers.docker.networks.catalog import Catalog
from sextant._systems.containers.docker.networks.step_loopback import StepLoopback, TicketReader
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.runtime.monitor.namespaces import raise_loopback
from sextant._systems.containers.runtime.net.bridge import veth_name
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT, Forwarder
from sextant._systems.kubernetes.node.dns.resolvconf import read_resolv_conf, upstream_resolvers
from sextant._systems.kubernetes.node.dns.server import DNSServer
from sextant._systems.kubernetes.node.dns.zone import Zone
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork

logger = logging.getLogger("sextant.docker")


class StepNetworks:
    """The endpoints of the network namespaces in which steps run. None outlasts the node's process."""

    def __init__(
        self, daemon: Daemon, store: ContainerStore, catalog: Catalog, bridges: Bridges, machine: MachineNetwork
    ) -> None:
        self.loopback = StepLoopback(daemon.context.host, machine)
        self._daemon = daemon
        self._store = store
        self._catalog = catalog
        self._bridges = bridges
        self._endpoints: dict[str, Endpoint] = {}
        """By BuildKit's ID of the namespace."""

    @property
    def gateway(self) -> str:
        return str(self._catalog.get("bridge").pools[0].bridge_address.ip)

    @property
    def addresses(self) -> set[str]:
        return {endpoint.address for endpoint in self._endpoints.values()}

    def needs_name_server(self) -> bool:
        """Whether a step could reach none of the machine's name servers, as if they listen on loopback."""
        return not read_resolv_conf().reachable_by_pods

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Make the bridge, and a name server at its gateway if steps need one. At the end, detach all namespaces."""
        await self._bridges.ensure(self._catalog.get("bridge"))
        server = _GatewayResolver(self.gateway)
        try:
            if self.needs_name_server():
                await self._start(server)
            yield
        finally:
            await server.stop()
            for key in list(self._endpoints):
                await self.detach(key)

    async def attach(self, key: str, netns: Path, read_ticket: TicketReader) -> None:
        network = self._catalog.get("bridge")
        pool = network.pools[0]
        known = [container.networks["bridge"] for container in self._store.all() if "bridge" in container.networks]
        in_use = self.addresses | {endpoint.address for endpoint in known if endpoint.id}
        address = ipam.free_address(pool, in_use, {endpoint.address for endpoint in known})
        endpoint = Endpoint(id=secrets.token_hex(32), address=address, prefix_length=pool.cidr.prefixlen)
        self._endpoints[key] = endpoint
        await self._bridges.plug(network, endpoint, netns)
        await asyncio.to_thread(run_inside, netns, raise_loopback)
        await asyncio.to_thread(set_default_route, netns, self.gateway)
        await self.loopback.add(key, netns, read_ticket)

    async def detach(self, key: str) -> None:
        await self.loopback.remove(key)
        if endpoint := self._endpoints.pop(key, None):  # the link is gone at once, but the call then waits for long
            self._daemon.spawn(delete_link(veth_name(endpoint.id)), "delete a veth pair")

    async def _start(self, server: DNSServer) -> None:
        try:
            await server.start(self._daemon.context.host)
        except OSError as error:  # a name server of the machine that listens on all addresses may answer instead
            logger.warning("the steps of builds may not resolve names: %s", error)


class _GatewayResolver(DNSServer):
    """Forwards all queries to the machine's name servers."""

    def __init__(self, address: str) -> None:
        super().__init__(address, DNS_PORT, partial(Zone, "", 0))
        self._forwarder = Forwarder(lambda: upstream_resolvers([address]))

    def _reply(self, data: bytes, query: dns.Query, *, over_tcp: bool) -> bytes | Callable[[], Awaitable[bytes]]:
        return partial(self._forwarder.ask, data, query, over_tcp=over_tcp)
