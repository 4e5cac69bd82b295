"""The engine's networks: finding, creating and removing them."""

import asyncio
import secrets
from functools import partial
from ipaddress import IPv4Network

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.retries import retrying
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import (
    ConflictError,
    ForbiddenError,
    InvalidParameterError,
    NotFoundError,
)
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.networks.bridges import Bridges
from sextant._systems.containers.docker.networks.endpoints import describe_member
from sextant._systems.containers.docker.networks.ipam import default_pool
from sextant._systems.containers.docker.networks.names import members
from sextant._systems.containers.docker.networks.network import (
    BRIDGE_ID_LENGTH,
    PREDEFINED,
    Network,
    NetworkRequest,
    new_network,
)
from sextant._systems.containers.docker.objects import Records
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.runtime.net.netlink import RouteSocket
from sextant._systems.kubernetes.node.dns.resolvconf import read_resolv_conf
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork

_SHORTEST_PREFIX = 8  # a shorter route stands for a default route, as a VPN's 0.0.0.0/1 does
_UNUSABLE = [IPv4Network(cidr) for cidr in ("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/4")]


class Catalog:
    """The records of the networks. A network gets its bridge when a container first runs on it."""

    def __init__(self, daemon: Daemon, store: ContainerStore, bridges: Bridges, machine: MachineNetwork) -> None:
        self._daemon = daemon
        self._store = store
        self._bridges = bridges
        self._machine = machine
        self._records = Records(daemon.client, "network", Network)
        self._by_name: dict[str, Network] = {}
        self._changing = asyncio.Lock()

    async def recover(self) -> None:
        """Read the records. An unused default subnet is replaced if the machine has got a route into it."""
        self._by_name = {network.name: network for network in await self._records.load()}
        await self._bridges.adopt(self.all())
        routes = await self._routes()
        for network in self.all():
            is_movable = not network.has_fixed_pools and network.id not in self._bridges.networks
            if is_movable and any(pool.cidr.overlaps(route) for pool in network.pools for route in routes):
                await self._add(network)
        for name in PREDEFINED:
            if name not in self._by_name:
                await self._add(Network(self._new_id(), name, self._daemon.now()))

    def all(self) -> list[Network]:
        return list(self._by_name.values())

    def find(self, term: str) -> Network | None:
        """Return the network with this ID, else with this name, else with an ID that begins so."""
        by_id = [network for network in self.all() if term and network.id.startswith(term)]
        if term in self._by_name and all(network.id != term for network in by_id):
            return self._by_name[term]
        if len(by_id) > 1:
            raise InvalidParameterError(f"network {term} is ambiguous ({len(by_id)} matches found based on ID prefix)")
        return by_id[0] if by_id else None

    def get(self, term: str) -> Network:
        network = self.find(term)
        if network is None:
            raise NotFoundError(f"network {term} not found")
        return network

    def inspect(self, network: Network) -> JSONObject:
        running = members(self._store.all(), network.name)
        return network.describe({container.id: describe_member(container, endpoint) for container, endpoint in running})

    def is_dangling(self, network: Network) -> bool:
        return network.name not in PREDEFINED and not any(members(self._store.all(), network.name))

    def emit(self, network: Network, action: str, **attributes: str) -> None:
        attributes |= {"name": network.name, "type": network.driver}
        self._daemon.events.publish("network", action, network.id, attributes)

    async def create(self, request: NetworkRequest) -> Network:
        async with self._changing:
            network = new_network(request, self._new_id(), self._daemon.now())
            if network.name in self._by_name:
                raise ConflictError(f"network with name {network.name} already exists")
            await self._add(network)
        self.emit(network, "create")
        return network

    async def remove(self, term: str) -> None:
        async with self._changing:
            network = self.get(term)
            if network.name in PREDEFINED:
                raise ForbiddenError(f"{network.name} is a pre-defined network and cannot be removed")
            if not self.is_dangling(network):
                raise ForbiddenError(
                    f"error while removing network: network {network.name} id {network.id} has active endpoints"
                )
            await self._delete(network)

    async def prune(self, filters: Filters) -> list[str]:
        """Remove the selected networks on which no container runs, and return their names."""
        until = filters.until(self._daemon.now())
        removed = []
        async with self._changing:
            for network in self.all():
                is_old = until is None or network.created_at <= until
                if is_old and filters.matches_labels(network.labels) and self.is_dangling(network):
                    await self._delete(network)
                    removed.append(network.name)
        self._daemon.events.publish("network", "prune", "", {"reclaimed": "0"})
        return removed

    async def _add(self, network: Network) -> None:
        taken = [*_UNUSABLE, *self._bridges.cluster, *(pool.cidr for other in self.all() for pool in other.pools)]
        if network.has_fixed_pools:
            _require_free(network.pools[0].cidr, taken)
        elif network.driver == "bridge":
            network.pools = [default_pool({*taken, *await self._routes()})]
        try:
            await self._records.save(network.id, network)
        except Exception:
            if network.name not in self._by_name:  # if only the reply was lost, it would appear at the next start
                delete = partial(self._records.delete, network.id)
                self._daemon.spawn(retrying("deleting a network's record", delete, self._daemon.clock), "delete record")
            raise
        self._by_name[network.name] = network

    async def _delete(self, network: Network) -> None:
        del self._by_name[network.name]  # at once, so that no container joins it meanwhile
        try:
            await self._bridges.remove(network)
            await self._records.delete(network.id)
        except BaseException:
            self._by_name[network.name] = network
            raise
        self.emit(network, "destroy")

    async def _routes(self) -> list[IPv4Network]:
        """Return the networks and name servers that the node or its machine know."""
        with RouteSocket() as node, RouteSocket(await self._machine.open_socket("route")) as machine:
            routes = {*node.destinations(), *machine.destinations()}
        routes.update(map(IPv4Network, read_resolv_conf().reachable_by_pods))
        return [route for route in routes if route.prefixlen >= _SHORTEST_PREFIX]

    def _new_id(self) -> str:
        """Return an ID whose beginning, which names the bridge, is unique."""
        taken = tuple(network.id[:BRIDGE_ID_LENGTH] for network in self.all())
        while (network_id := secrets.token_hex(32)).startswith(taken):
            pass
        return network_id


def _require_free(subnet: IPv4Network, taken: list[IPv4Network]) -> None:
    """Refuse a client's subnet that is taken, or in which a route of the node would win over the bridge's."""
    with RouteSocket() as node:
        rivals = [*filter(subnet.overlaps, taken), *filter(subnet.supernet_of, node.destinations())]
    if rivals:
        raise ForbiddenError(f"invalid pool request: Pool overlaps with other one on this address space: {rivals[0]}")
