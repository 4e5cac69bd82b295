"""The network of running containers. Upstream counterpart: libnetwork's ``Sandbox``.

A container joins and leaves one network at a time. Its default route, name server and published ports depend on all
of its endpoints, and ``refresh`` derives them anew.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from sextant._systems.containers.docker.container import Container, Endpoint
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError, ForbiddenError
from sextant._systems.containers.docker.networks import endpoints, etc_files, ipam, links
from sextant._systems.containers.docker.networks.bridges import Bridges, delete_link, set_default_route
from sextant._systems.containers.docker.networks.build_steps import StepNetworks
from sextant._systems.containers.docker.networks.catalog import Catalog
from sextant._systems.containers.docker.networks.network import HOST_BINDING, PREDEFINED, Network
from sextant._systems.containers.docker.networks.ports import Ports
from sextant._systems.containers.docker.networks.resolver import EmbeddedResolver
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.runtime.net.bridge import veth_name
from sextant._systems.containers.runtime.pods.state import Sandbox
from sextant._systems.kubernetes.node.dns.resolvconf import read_resolv_conf


class Sandboxes:
    """Sets up and changes the network namespaces of the containers' pods."""

    def __init__(
        self,
        daemon: Daemon,
        store: ContainerStore,
        catalog: Catalog,
        bridges: Bridges,
        ports: Ports,
        steps: StepNetworks,
    ) -> None:
        self._daemon = daemon
        self._store = store
        self._catalog = catalog
        self._bridges = bridges
        self._ports = ports
        self._steps = steps
        self._resolvers: dict[str, EmbeddedResolver] = {}
        self._last_addresses: dict[str, dict[str, str]] = {}
        """By a network's ID, the address that each of Compose's replicas had last."""
        self.running: dict[str, Sandbox] = {}
        """By container ID."""

    def netns(self, container: Container) -> str:
        """Return the path of the network namespace of a container's pod; "" if it has none, or does not run."""
        sandbox = self.running.get(container.id)
        return sandbox.namespaces.get("net", "") if sandbox else ""

    async def join(self, container: Container, network: Network) -> None:
        """Activate a container's endpoint in a network. After a failure, ``leave`` removes what there is of it."""
        endpoint = container.networks[network.name]
        if network.pools:
            self._assign_address(container, network)
        endpoint.id = secrets.token_hex(32)  # before the first await: the address and the network are now in use
        endpoint.network_id = network.id
        endpoint.has_names |= network.name not in PREDEFINED
        if network.pools:
            await self._bridges.ensure(self._catalog.get("bridge"), network)  # the first has ``host-gateway``
            await self._bridges.plug(network, endpoint, Path(self.netns(container)))

    async def leave(self, endpoint: Endpoint) -> None:
        if endpoint.is_plugged:
            await delete_link(veth_name(endpoint.id))
        endpoint.id = ""

    async def refresh(self, container: Container) -> None:
        if routed := endpoints.routed(container):
            await asyncio.to_thread(set_default_route, Path(self.netns(container)), routed[0].gateway)
        await self.restore(container)

    async def restore(self, container: Container) -> None:
        """Start the name server and open the ports, which end with the node's process."""
        if container.id not in self._resolvers and etc_files.needs_resolver(container, read_resolv_conf()):
            resolver = EmbeddedResolver(
                container, self._store.all, Path(self.netns(container)), self._daemon.node.network
            )
            await resolver.start(self._daemon.context.host)
            self._resolvers[container.id] = resolver
        routed = endpoints.routed(container)
        if not routed:
            await self._ports.withdraw(container)
            container.ports = {}
        elif all(endpoint.address != self._ports.target(container) for endpoint in routed):
            await self._publish(container, routed[0])

    async def release(self, container: Container) -> None:
        """Deactivate all endpoints, and close the container's sockets, which would keep its namespace alive."""
        self.running.pop(container.id, None)
        self._last_addresses = {key: last for key, last in self._last_addresses.items() if self._catalog.find(key)}
        for endpoint in container.networks.values():
            if endpoint.address and (replica := _replica(container)):
                self._last_addresses.setdefault(endpoint.network_id, {})[replica] = endpoint.address
            if endpoint.is_plugged:  # the link is gone at once, but the call then waits for the kernel's grace periods
                self._daemon.spawn(delete_link(veth_name(endpoint.id)), "delete a veth pair")
            endpoint.id = ""
        container.ports = {}
        if resolver := self._resolvers.pop(container.id, None):
            await resolver.stop()
        await self._ports.withdraw(container)

    async def close(self) -> None:
        await self._ports.close()
        while self._resolvers:
            await self._resolvers.popitem()[1].stop()

    async def write_files(self, container: Container) -> None:
        for path, lines in self._files(container).items():
            await asyncio.to_thread(etc_files.write, path, lines)

    @asynccontextmanager
    async def updating_files(self, container: Container) -> AsyncIterator[None]:
        """Carry the changes that the block makes to a running container into its files."""
        before = self._files(container)
        earlier = dict(container.networks)
        yield
        # As in Docker, the host name still resolves after leaving the default bridge, and always if it has a domain.
        has_domain = "." in etc_files.full_name(container)
        left = [name for name in earlier if name not in container.networks and (has_domain or name == "bridge")]
        kept_addresses = tuple(f"{earlier[name].address}\t" for name in left)
        for path, lines in self._files(container).items():
            lines.extend(line for line in before[path] if line.startswith(kept_addresses))
            if container.id in self.running and lines != before[path]:
                await asyncio.to_thread(etc_files.edit, path, before[path], lines)

    def _files(self, container: Container) -> dict[Path, list[str]]:
        directory = self._store.directory(container)
        host_gateway = "127.0.0.1" if "host" in container.networks else self._catalog.get("bridge").pools[0].gateway
        has_resolver = container.id in self._resolvers
        return {
            directory / "hosts": etc_files.hosts(container, host_gateway, links.host_lines(container, self._store)),
            directory / "resolv.conf": etc_files.resolv_conf(container, read_resolv_conf(), has_resolver=has_resolver),
        }

    def _assign_address(self, container: Container, network: Network) -> None:
        """Give an endpoint its fixed address, else its last one or its predecessor's, else a free one."""
        endpoint = container.networks[network.name]
        last = self._last_addresses.get(network.id, {})
        known = [other.networks[network.name] for other in self._store.all() if network.name in other.networks]
        in_use = {other.address for other in known if other.id} | self._steps.addresses
        pool = network.pools[0]
        address = endpoint.fixed_address or endpoint.address or last.get(_replica(container), "")
        if not pool.has(address) or address in in_use | pool.reserved:
            if endpoint.fixed_address:
                raise ForbiddenError("Address already in use")
            kept = {*last.values(), *(other.fixed_address or other.address for other in known)}
            address = ipam.free_address(pool, in_use, kept)
        endpoint.address = address
        endpoint.prefix_length = pool.cidr.prefixlen
        endpoint.gateway = "" if network.is_internal else str(pool.bridge_address.ip)

    async def _publish(self, container: Container, endpoint: Endpoint) -> None:
        default_host_ip = self._catalog.get(endpoint.network_id).options.get(HOST_BINDING, "")
        try:
            await self._ports.publish(container, endpoint.address, default_host_ip)
        except DockerError as error:
            subject = f"{container.name} ({endpoint.id})"
            raise DockerError(
                f"driver failed programming external connectivity on endpoint {subject}: {error}"
            ) from None


def _replica(container: Container) -> str:
    """Return what a container of Compose shares with the one that replaces it; "" for any other container."""
    parts = [
        container.labels.get(f"com.docker.compose.{key}", "") for key in ("project", "service", "container-number")
    ]
    return "/".join(parts) if all(parts) and container.labels.get("com.docker.compose.oneoff") != "True" else ""
