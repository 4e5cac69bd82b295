"""Connects containers to networks, from their creation to the end of each run."""

import logging
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network

from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.kinds.flows import DNS_SEARCH_ANNOTATION
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.containers.docker.container import Container, Endpoint
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import (
    ConflictError,
    DockerError,
    ForbiddenError,
    InvalidParameterError,
    NotFoundError,
)
from sextant._systems.containers.docker.model.extension import KEY
from sextant._systems.containers.docker.networks import endpoints, etc_files, links, ports
from sextant._systems.containers.docker.networks.bridges import Bridges
from sextant._systems.containers.docker.networks.build_steps import StepNetworks
from sextant._systems.containers.docker.networks.catalog import Catalog
from sextant._systems.containers.docker.networks.endpoints import EndpointRequest
from sextant._systems.containers.docker.networks.network import PREDEFINED, Network
from sextant._systems.containers.docker.networks.rules import PodNetwork
from sextant._systems.containers.docker.networks.sandboxes import Sandboxes
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.runtime.pods.state import READY, Sandbox
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork

logger = logging.getLogger("sextant.docker")
_HOST_CONFLICT = "container cannot be disconnected from host network or connected to host network"
_SHARED_CONFLICT = (
    "container sharing network namespace with another container or host cannot be connected to any other network"
)
_NONE_CONFLICT = "container cannot be connected to multiple networks with one of the networks in private (none) mode"


class Networks:
    """The containers' endpoints. Only ``connect``, ``disconnect`` and ``remove_link`` lock and save a container."""

    def __init__(self, daemon: Daemon, store: ContainerStore) -> None:
        self._daemon = daemon
        self._store = store
        node = daemon.node
        cluster = [IPv4Network(cidr) for cidr in (node.cluster_cidr, node.pod_cidr, node.network.service_cidr) if cidr]
        machine = MachineNetwork(daemon.socket.parent)
        self._bridges = Bridges(cluster, daemon.context.config.network.mtu, self._pod_network)
        self.catalog = Catalog(daemon, store, self._bridges, machine)
        self._ports = ports.Ports(daemon, store, self._bridges, machine)
        self.steps = StepNetworks(daemon, store, self.catalog, self._bridges, machine)
        self._sandboxes = Sandboxes(daemon, store, self.catalog, self._bridges, self._ports, self.steps)
        self._unreported: set[str] = set()
        """The IDs of the sandboxes whose new address is not yet their pod's, so that no network policy knows it."""

    async def recover(self) -> None:
        """Read the networks, and give the running containers their name servers and ports again."""
        self._daemon.spawn(self._serve(), "networks")
        await self.catalog.recover()
        for container in self._store.all():
            sandbox = self._store.sandbox(container)
            if container.state.is_running and sandbox is not None and sandbox.state == READY:
                self._sandboxes.running[container.id] = sandbox
            else:
                await self._sandboxes.release(container)
        for container in self._store.all():  # only now, since each writes the rules of all
            if (sandbox := self._sandboxes.running.get(container.id)) and not await self._restore(container):
                self._daemon.spawn(self._keep_restoring(container, sandbox), "restore a container's ports")

    def _pod_network(self) -> PodNetwork:
        config = self._daemon.node.network
        members = {
            endpoint.address
            for container in self._store.all()
            if container.extension and (sandbox := self._sandboxes.running.get(container.id))
            for endpoint in endpoints.plugged(container).values()
            if endpoint.address == sandbox.address and sandbox.id not in self._unreported
        }
        return PodNetwork(config.bridge, config.gateway, members)

    async def _serve(self) -> None:
        try:
            await self._bridges.keep_rules(self._daemon.clock)
        finally:
            await self._sandboxes.close()

    async def _restore(self, container: Container) -> bool:
        try:
            await self._sandboxes.restore(container)
        except (SextantError, TransportError, OSError) as error:
            logger.warning("the container %s has not got its ports back yet: %s", container.name, error)
            return False
        return True

    async def _keep_restoring(self, container: Container, sandbox: Sandbox) -> None:
        """Wait for a port that another program has taken while the node's process was down."""
        backoff = Backoff(1.0, 30.0)
        while True:
            await self._daemon.clock.sleep(backoff.next())
            async with self._store.lock(container):
                if self._sandboxes.running.get(container.id) is not sandbox or await self._restore(container):
                    return

    # --- a container's lifecycle --------------------------------------------------------------------------------------

    def validate(self, requests: Mapping[str, EndpointRequest]) -> None:
        """Check the endpoints that a new container asks for."""
        for term, request in requests.items():
            network = self.catalog.find(term)
            try:
                endpoints.validate(endpoints.new_endpoint(request), network.name if network else term, network)
            except InvalidParameterError as error:
                raise InvalidParameterError(f"invalid config for network {term}: {error}") from None

    def register(self, container: Container, requests: Mapping[str, EndpointRequest]) -> None:
        """Record the valid endpoints and the links of a new container."""
        if container.config.get("NetworkDisabled") or links.joined_container(container):
            return
        mode = container.host_config["NetworkMode"]
        for term, request in (requests or {mode: EndpointRequest()}).items():
            network = self.catalog.find(term)
            name = network.name if network else term
            _require_compatible(container, name, container.networks)
            container.networks[name] = endpoints.new_endpoint(request)
        if mode in PREDEFINED:
            container.links = links.resolve(container, self._store)

    async def check_start(self, container: Container) -> None:
        """Refuse a start whose networks or other containers are missing, before it costs a pod."""
        if links.joined_container(container):
            owner = self._running_owner(container)
            container.config |= {key: owner.config[key] for key in ("Hostname", "Domainname")}
            return
        if on_bridge := container.networks.get("bridge"):  # Docker joins it before it misses another network
            on_bridge.network_id = self.catalog.get("bridge").id
        names = [self._network_of(name, endpoint).name for name, endpoint in container.networks.items()]
        for name in names:  # ``connect`` has not checked a network that did not exist yet
            _require_compatible(container, name, names)
        links.require_running(container, self._store)

    def add_to_pod(self, container: Container, pod: JSONObject) -> None:
        pod["spec"] |= {"hostNetwork": "host" in container.networks, "dnsPolicy": "Default"}
        if domains := container.host_config.get("DnsSearch"):
            pod["metadata"]["annotations"][DNS_SEARCH_ANNOTATION] = " ".join(domains)

    async def set_up(self, container: Container, sandbox: Sandbox) -> str:
        """Give a new sandbox the container's interfaces, names and ports, or none. Return the pod's IP, if any."""
        self._sandboxes.running[container.id] = sandbox
        if links.joined_container(container):
            return ""
        try:
            for name in sorted(container.networks, key=lambda name: name != "bridge"):
                network = self._network_of(name, container.networks[name])
                container.networks[network.name] = container.networks.pop(name)
                await self._sandboxes.join(container, network)
            sandbox.address = endpoints.pod_address(container)
            await self._sandboxes.refresh(container)
            await self._bridges.write_rules()
            await self._sandboxes.write_files(container)
        except BaseException:
            await self._sandboxes.release(container)
            raise
        for network in self._active_networks(container):
            self.catalog.emit(network, "connect", container=container.id)
        return sandbox.address

    def adjust(self, container: Container, spec: JSONObject) -> None:
        """Put the files of /etc into an OCI spec, and in the mode ``container:NAME`` that container's namespace."""
        owner = container
        if links.joined_container(container):
            owner = self._running_owner(container)
            namespaces = [entry for entry in spec["linux"]["namespaces"] if entry["type"] != "network"]
            if netns := self._sandboxes.netns(owner):
                namespaces.append({"type": "network", "path": netns})
            spec["linux"]["namespaces"] = namespaces
        access = "ro" if container.host_config.get("ReadonlyRootfs") else "rw"
        for name in etc_files.NAMES:
            destination = f"/etc/{name}"
            if all(mount["Destination"] != destination for mount in container.mounts):
                source = str(self._store.directory(owner) / name)
                own = {"destination": destination, "type": "bind", "source": source}
                others = [mount for mount in spec["mounts"] if mount["destination"] != destination]
                spec["mounts"] = [*others, {**own, "options": ["rbind", "rprivate", access]}]

    def environment(self, container: Container) -> list[str]:
        return list(links.environment(container, self._store))

    def renamed(self, container: Container) -> None:
        """As in Docker, a container that is renamed while it runs gets names on the default network too."""
        for endpoint in endpoints.plugged(container).values():
            endpoint.has_names = True

    async def tear_down(self, container: Container) -> None:
        """Undo ``set_up``, if that has run. The endpoints keep their addresses for the next run."""
        networks = self._active_networks(container)
        await self._sandboxes.release(container)
        for network in networks:
            self.catalog.emit(network, "disconnect", container=container.id)

    def _network_of(self, name: str, endpoint: Endpoint) -> Network:
        network = self.catalog.get(name if name in PREDEFINED else endpoint.network_id or name)
        endpoints.validate(endpoint, network.name, network)
        if network.name != name and network.name in PREDEFINED:
            raise InvalidParameterError(f"the endpoint in the network {name} has the NetworkID of {network.name}")
        return network

    def _active_networks(self, container: Container) -> list[Network]:
        found = (self.catalog.find(endpoint.network_id) for endpoint in container.networks.values() if endpoint.id)
        return list(filter(None, found))

    def _running_owner(self, container: Container) -> Container:
        owner = links.namespace_owner(container, self._store)
        if owner.id not in self._sandboxes.running:
            raise ConflictError(f"cannot join network of a non running container: {links.joined_container(container)}")
        return owner

    # --- clients' changes ---------------------------------------------------------------------------------------------

    async def connect(self, container: Container, term: str, request: EndpointRequest) -> None:
        """Add an endpoint. The network of a container that does not run need not exist yet."""
        endpoint = endpoints.new_endpoint(request)
        async with self._store.lock(container):
            self._require_kept(container)
            is_running = container.id in self._sandboxes.running
            network = self.catalog.get(term) if is_running else self.catalog.find(term)
            name = network.name if network else term
            endpoints.validate(endpoint, name, network)
            existing = [key for key, other in container.networks.items() if self.catalog.find(other.network_id or key)]
            if network is not None:
                _require_compatible(container, name, existing)
            if name in container.networks:
                if is_running:
                    raise ForbiddenError(f"endpoint with name {container.name} already exists in network {name}")
                if name in existing:
                    return  # only the endpoint of a network that is gone is replaced
            endpoint.has_names = network is not None and name not in PREDEFINED
            try:
                await self._add_endpoint(container, name, endpoint, network if is_running else None)
            except Exception:
                await self._remove_endpoint(container, name)
                raise

    async def disconnect(self, container: Container, term: str, *, is_forced: bool) -> None:
        async with self._store.lock(container):
            self._require_kept(container)
            is_running = container.id in self._sandboxes.running
            network = self.catalog.get(term) if is_running and not is_forced else self.catalog.find(term)
            name = network.name if network else term
            if name not in container.networks:
                subject = "network" if is_running and network else "the network"
                raise DockerError(f"container {container.id} is not connected to {subject} {name}")
            if name == "host" and is_running:
                raise InvalidParameterError(_HOST_CONFLICT)
            try:
                await self._remove_endpoint(container, name)
            finally:
                await self._store.save(container)
        if network is not None:
            for _ in range(2 if is_running else 1):  # Docker reports the interface and the setting
                self.catalog.emit(network, "disconnect", container=container.id)

    async def remove_link(self, name: str) -> None:
        """Remove the legacy link ``PARENT/ALIAS``."""
        parent_name, _, alias = name.removeprefix("/").partition("/")
        parent = self._store.get(parent_name)
        if not alias:
            raise DockerError("Conflict, cannot remove the default link name of the container")
        async with self._store.lock(parent), self._sandboxes.updating_files(parent):
            self._require_kept(parent)
            if parent.links.pop(alias, None) is None:
                raise NotFoundError(f"No such container: {name}")
            await self._store.save(parent)

    async def _add_endpoint(self, container: Container, name: str, endpoint: Endpoint, joined: Network | None) -> None:
        """Record an endpoint. ``joined`` is its network if the container runs."""
        async with self._sandboxes.updating_files(container):
            container.networks[name] = endpoint
            if joined is not None:
                await self._sandboxes.join(container, joined)
                await self._sandboxes.refresh(container)
                await self._update_pod_address(container)
        await self._store.save(container)
        if joined is not None:
            self.catalog.emit(joined, "connect", container=container.id)

    async def _remove_endpoint(self, container: Container, name: str) -> None:
        async with self._sandboxes.updating_files(container):
            await self._sandboxes.leave(container.networks[name])
            del container.networks[name]
            await self._update_pod_address(container)
            await self._sandboxes.refresh(container)

    async def _update_pod_address(self, container: Container) -> None:
        sandbox, address = self._sandboxes.running.get(container.id), endpoints.pod_address(container)
        if sandbox is None or sandbox.address == address:
            return
        self._daemon.pods.sandboxes.set_address(sandbox, address)
        if container.extension:
            self._unreported.add(sandbox.id)
            self._daemon.spawn(self._admit_address(container, sandbox), "admit a container's new address")
            await self._bridges.write_rules()

    async def _admit_address(self, container: Container, sandbox: Sandbox) -> None:
        """Let a container pass to and from the cluster again, once its pod has its new address."""
        backoff = Backoff(0.05, 5.0)
        while self._sandboxes.running.get(container.id) is sandbox and not await self._is_reported(container, sandbox):
            await self._daemon.clock.sleep(backoff.next())
        self._unreported.discard(sandbox.id)
        await self._bridges.write_rules()

    async def _is_reported(self, container: Container, sandbox: Sandbox) -> bool:
        try:
            pod = await self._daemon.client.get(PODS, container.pod, container.namespace)
        except (SextantError, TransportError, OSError) as error:
            logger.warning("the container %s does not reach the cluster yet: %s", container.name, error)
            return False
        return bool(pod["status"].get("podIP", "") == sandbox.address)

    def _require_kept(self, container: Container) -> None:
        if self._store.get(container.id).state.status in ("removing", "dead"):
            raise DockerError(
                f"Container {container.id} is marked for removal and cannot be connected or disconnected to the network"
            )

    # --- what inspect and the list of containers show -----------------------------------------------------------------

    def settings(self, container: Container, version: tuple[int, ...]) -> JSONObject:
        sandbox = None if links.joined_container(container) else self._sandboxes.running.get(container.id)
        return {
            "Bridge": "",
            "SandboxID": sandbox.id if sandbox else "",
            "SandboxKey": self._sandboxes.netns(container) if sandbox else "",
            "Ports": self._ports.bound(container),
            **self._port_report(container),
            "HairpinMode": False,
            "LinkLocalIPv6Address": "",
            "LinkLocalIPv6PrefixLen": 0,
            "SecondaryIPAddresses": None,
            "SecondaryIPv6Addresses": None,
            **endpoints.describe_addresses(container.networks.get("bridge") or Endpoint()),
            "Networks": {name: endpoints.describe(container, name, version) for name in sorted(container.networks)},
        }

    def summary(self, container: Container) -> JSONObject:
        networks = {name: endpoints.summarize(endpoint) for name, endpoint in container.networks.items()}
        return {"Networks": networks, **self._port_report(container)}

    def _port_report(self, container: Container) -> JSONObject:
        return {KEY: report} if (report := self._ports.report(container)) else {}

    def port_notes(self, container: Container) -> list[str]:
        return list(self._ports.report(container).get("Notes", ()))

    def awaited_addresses(self, container: Container) -> list[str]:
        return self._ports.awaited(container)

    def port_summary(self, container: Container) -> list[JSONObject]:
        return list(ports.summarize(self._ports.bound(container)))

    def paths(self, container: Container) -> dict[str, str]:
        names = {"HostsPath": "hosts", "ResolvConfPath": "resolv.conf", "HostnamePath": "hostname"}
        files = {key: self._store.directory(container) / name for key, name in names.items()}
        return {key: str(path) if path.exists() else "" for key, path in files.items()}

    def links(self, container: Container) -> list[str] | None:
        children = links.children(container, self._store)
        return [f"/{child.name}:/{container.name}/{alias}" for alias, child in children.items()] or None


def _require_compatible(container: Container, name: str, others: Iterable[str]) -> None:
    """Refuse a network that the container's mode or its other networks rule out."""
    is_on_host = container.host_config["NetworkMode"] == "host"
    if name == "host" and not is_on_host:
        raise InvalidParameterError(_HOST_CONFLICT)
    if links.joined_container(container) or (is_on_host and name != "host"):
        raise InvalidParameterError(_SHARED_CONFLICT)
    together = {name, *others}
    if container.config.get("NetworkDisabled") or ("none" in together and len(together) > 1):
        raise InvalidParameterError(_NONE_CONFLICT)
