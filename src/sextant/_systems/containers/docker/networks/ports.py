"""Published ports. Upstream counterpart: libnetwork's port mapper.

Other containers cannot reach the machine's loopback, so a rule leads the same port of their gateway to the container.
With root, a rule also leads other machines there, so that the container sees their addresses.

A project's container may accept a spare port for one that cannot be bound. It also answers at the *former* port,
where its workload was or would be published, such as 8080 for 80, while no container asks for that port itself.
If the machine lacks the written address, as before DHCP has answered, the port moves there as soon as that appears.
"""

import asyncio
import errno
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.conntrack import forget_flows, local_addresses
from sextant._shared.kube.client.project_ports import release_ports
from sextant._shared.kube.kinds.hostports import (
    EVERY_ADDRESS,
    FIRST_UNPRIVILEGED_PORT,
    LOOPBACK,
    OTLP_PORTS,
    PRIVILEGED_PORT_OFFSET,
)
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.model.ports import (
    SPARE_PORTS,
    Binding,
    bindings,
    parse_port,
    parse_range,
    spare_ports,
)
from sextant._systems.containers.docker.networks.bridges import Bridges
from sextant._systems.containers.docker.networks.listeners import Listener, Listeners
from sextant._systems.containers.docker.networks.port_rights import Access, PortRights, read_rights
from sextant._systems.containers.docker.networks.rules import GatewayPort, PublicPort
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork

logger = logging.getLogger("sextant.docker")
_ALL_ADDRESSES = "0.0.0.0"  # noqa: S104 - only on the user's request
_ANY_PORT = [0] * 5  # the machine's choice may be taken in the node's network
_CLOSING_POLLS, _POLL_SECONDS = 200, 0.05
_ADDRESS_POLL_SECONDS = 1.0
_DNS_PORT = 53
_ANY_PORT_REMEDY = "; 'sextant compose --any-port up' lets the service take a free port"
_MISSING_ADDRESS = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)


@dataclass(slots=True)
class _Mapping:
    """What a binding has got. With an ``obstacle``, the port of ``listener`` is a spare one.

    ``awaited`` is the written binding, while the machine lacks its address.
    """

    listener: Listener
    obstacle: OSError | None = None
    former: Listener | None = None
    awaited: Binding | None = None

    @property
    def shown(self) -> Listener:
        return self.former if self.former and self.obstacle else self.listener


@dataclass(slots=True)
class _Published:
    """The open ports of one container, which lead to its ``address``."""

    rights: PortRights
    address: str
    mappings: list[_Mapping] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    async def close(self) -> None:
        for mapping in self.mappings:
            for listener in filter(None, (mapping.listener, mapping.former)):
                await listener.resources.aclose()


class Ports:
    """The published ports of all containers."""

    def __init__(self, daemon: Daemon, store: ContainerStore, bridges: Bridges, machine: MachineNetwork) -> None:
        self._daemon = daemon
        self._store = store
        self._bridges = bridges
        self._machine = machine
        self._listeners = Listeners(daemon, machine)
        self._published: dict[str, _Published] = {}
        self._changing = asyncio.Lock()

    def target(self, container: Container) -> str:
        """Return the address to which a container's ports lead, or "" if they are closed."""
        published = self._published.get(container.id)
        return published.address if published else ""

    def bound(self, container: Container) -> JSONObject:
        """Return ``NetworkSettings.Ports``. The record also has the ports that a container has yet to get back."""
        return container.ports if container.id in self._published else dict.fromkeys(container.ports)

    def report(self, container: Container) -> JSONObject:
        """Return where a container's ports differ from what Docker would do, or nothing."""
        published = self._published.get(container.id)
        if published is None:
            return {"Held": container.held_ports} if container.held_ports else {}
        mappings = published.mappings
        blocked = [one.listener.binding for one in mappings if one.obstacle and one.obstacle.errno == errno.EADDRINUSE]
        report = {
            "Notes": [*published.notes, *filter(None, map(_note, mappings))],
            "InUse": [f"{one.host_ports.start}/{one.protocol}" for one in blocked if one.host_ip in ("", LOOPBACK)],
        }
        return report if report["Notes"] else {}

    def awaited(self, container: Container) -> list[str]:
        """Return the written addresses, with their ports, that a running container has not got yet."""
        published = self._published.get(container.id)
        return [_address_of(one.awaited) for one in published.mappings if one.awaited] if published else []

    async def publish(self, container: Container, address: str, default_host_ip: str) -> None:
        """Open all ports of a container or none, and fill ``container.ports``. Those that it has there are kept."""
        await self.withdraw(container)
        wanted = [one._replace(host_ip=one.host_ip or default_host_ip) for one in _bindings(container)]
        if not wanted:
            container.ports = _describe(container, ())
            return
        table = self._daemon.node.port_table if self._machine.has_systems else ()
        published = _Published(await read_rights(self._daemon, container, table), address)
        try:
            async with self._changing:
                self._published[container.id] = published
                try:
                    await self._map_all(published, wanted)
                except BaseException:
                    del self._published[container.id]
                    await published.close()
                    raise
                finally:
                    await self._offer_former_ports()
            listeners = (one.listener for one in published.mappings if not one.awaited)
            if at_gateway := [
                GatewayPort(one.binding.protocol, one.port, address, one.binding.port, _serves_pods(published, one))
                for one in listeners
                if one.binding.host_ip in ("", EVERY_ADDRESS)
            ]:
                self._bridges.ports[container.id] = at_gateway
                await self._apply(at_gateway)
            await self._route_outside_clients(published)
        except BaseException:
            await self.withdraw(container)
            raise
        for note in self.report(container).get("Notes", ()):
            logger.warning("the container %s %s", container.name, note)
        if self.awaited(container):
            self._daemon.spawn(self._await_addresses(published), "wait for a port's address")

    async def _await_addresses(self, published: _Published) -> None:
        """Move ports to their written addresses as those appear, for as long as the container's ports are open."""
        container = published.rights.container
        async for attempt in every(_ADDRESS_POLL_SECONDS, "wait for a port's address", self._daemon.clock, logger):
            async with self._changing:
                if self._published.get(container.id) is not published or not self.awaited(container):
                    return
                with attempt:
                    for mapping in published.mappings:
                        if mapping.awaited:
                            await self._move_to_address(published, mapping, mapping.awaited)

    async def _move_to_address(self, published: _Published, mapping: _Mapping, written: Binding) -> None:
        """Open a written binding in place of the spare port, or else note what prevents that."""
        ports = written.host_ports if written.host_ports.start else _ANY_PORT
        try:
            listener = await self._open(published, written, ports)
        except OSError as error:
            mapping.obstacle = error
            return
        await mapping.listener.resources.aclose()
        mapping.listener, mapping.obstacle, mapping.awaited = listener, None, None
        logger.info("the container %s has got %s", published.rights.container.name, _address_of(written))
        await self._offer_former_ports()  # which also records the new port
        await self._route_outside_clients(published)

    async def _route_outside_clients(self, published: _Published) -> None:
        """Write the rules of a container's ports that other machines reach."""
        public = [
            PublicPort(one.binding.protocol, one.binding.host_ip, one.port, published.address, one.binding.port)
            for one in (mapping.listener for mapping in published.mappings)
            if _is_public(one.binding) and self._keeps_addresses(one.binding)
        ]
        if public:
            self._bridges.public_ports[published.rights.container.id] = public
            await self._apply(public)

    def _keeps_addresses(self, binding: Binding) -> bool:
        """Whether a rule can carry a binding's outside clients: containers have only IPv4, and rules need root."""
        return not self._machine.is_separate and ":" not in binding.host_ip

    async def withdraw(self, container: Container) -> None:
        if container.id in self._published:
            async with self._changing:
                if published := self._published.pop(container.id, None):
                    await published.close()
                await self._offer_former_ports()
        at_gateway = self._bridges.ports.pop(container.id, ())
        public = self._bridges.public_ports.pop(container.id, ())
        if at_gateway or public:
            await self._apply([*at_gateway, *public])

    async def close(self) -> None:
        """Close all listeners. The rules stay, as the containers do."""
        while self._published:
            await self._published.popitem()[1].close()

    async def _apply(self, changed: Sequence[GatewayPort | PublicPort]) -> None:
        """Write the rules. A tracked UDP flow would keep its former target for as long as its client sends."""
        await self._bridges.write_rules()
        if ports := {one.host_port for one in changed if one.protocol == "udp"}:
            try:
                own = local_addresses()
                await asyncio.to_thread(forget_flows, lambda flow: flow.port in ports and flow.destination in own)
            except OSError as error:
                logger.warning("clients of a published port may go on asking a container that is gone: %s", error)

    async def _map_all(self, published: _Published, wanted: Sequence[Binding]) -> None:
        container = published.rights.container
        earlier = {key: [int(one["HostPort"]) for one in entries or ()] for key, entries in container.ports.items()}
        for binding in _narrowed(published, wanted, self._keeps_addresses):
            held = earlier.get(f"{binding.port}/{binding.protocol}")
            try:
                published.mappings.append(await self._map(published, binding, held.pop(0) if held else 0))
            except OSError as error:
                project = container.extension
                refusal = project and published.rights.ownership.policy.namespace_refusal(project.namespace)
                if not (refusal and _accepts_any_port(container)):
                    has_choice = project is not None and not project.ports.any_port
                    raise DockerError(self._explain(error, binding) + _ANY_PORT_REMEDY * has_choice) from error
                published.notes.append(f"gets no port at localhost for {binding.port}: {refusal}")
        container.ports = _describe(container, published.mappings)
        if container.extension:
            listeners = (mapping.listener for mapping in published.mappings)
            exact = (one for one in listeners if list(one.binding.host_ports) == [one.port])
            container.held_ports = [
                f"{one.port}/{one.binding.protocol}" for one in exact if one.binding.host_ip in ("", LOOPBACK)
            ]

    async def _map(self, published: _Published, binding: Binding, held: int) -> _Mapping:
        """Open the port of a binding. ``held`` is the one that it had earlier in this run, or 0."""
        if binding.protocol not in ("tcp", "udp"):
            raise DockerError(f"Sextant does not publish {binding.protocol} ports")
        written = binding.host_ports
        is_in_project = published.rights.container.extension is not None
        if is_in_project and (missing := await self._why_no_address(binding)):
            spares = spare_ports(held if held in SPARE_PORTS else written.start)
            return _Mapping(await self._open(published, binding._replace(host_ip=""), spares), missing, awaited=binding)
        if held and (held in written or not written.start):
            return _Mapping(await self._open(published, binding, [held]))
        if not is_in_project:
            return _Mapping(await self._open(published, binding, written if written.start else _ANY_PORT))
        obstacle = OSError(errno.EBUSY, "the port could not be had when the container started")
        if not held or binding.host_ip not in ("", LOOPBACK, EVERY_ADDRESS):  # that address may have appeared since
            try:
                return _Mapping(await self._open_for_project(published, binding))
            except OSError as error:
                if not (held or _accepts_any_port(published.rights.container)):
                    raise
                obstacle = error
        spares = spare_ports(held if held in SPARE_PORTS else written.start)
        return _Mapping(await self._open(published, binding, spares), obstacle)

    async def _why_no_address(self, binding: Binding) -> OSError | None:
        """Return the error of binding to a written address that the machine lacks, or None if it has that address."""
        if binding.host_ip in ("", LOOPBACK, EVERY_ADDRESS):
            return None
        try:
            with await self._machine.open_socket(f"udp{ip_address(binding.host_ip).version}") as probe:
                probe.bind((binding.host_ip, 0))
        except OSError as error:
            if error.errno not in _MISSING_ADDRESS:
                raise
            return error
        return None

    async def _open_for_project(self, published: _Published, binding: Binding) -> Listener:
        """Open a port as it is written, even if the workload of a service that does not run still holds it."""
        ports = binding.host_ports if binding.host_ports.start else _ANY_PORT
        try:
            return await self._open(published, binding, ports)
        except OSError as error:
            wanted = {(ports[0], binding.protocol)} if error.errno == errno.EADDRINUSE else set()
            freed, _ = await release_ports(self._daemon.client, wanted)
            if not freed:
                raise
        for _ in range(_CLOSING_POLLS):
            await self._daemon.clock.sleep(_POLL_SECONDS)
            with suppress(OSError):
                return await self._open(published, binding, ports)
        return await self._open(published, binding, ports)

    async def _open(self, published: _Published, binding: Binding, ports: Sequence[int]) -> Listener:
        """Open the first of ``ports`` that is not taken."""
        for port in ports[:-1]:
            try:
                return await self._take(published, binding, port)
            except OSError as error:
                if error.errno not in (errno.EADDRINUSE, errno.EBUSY):
                    raise
        return await self._take(published, binding, ports[-1])

    async def _take(self, published: _Published, binding: Binding, port: int) -> Listener:
        for mapping in self._mappings(binding.protocol):
            if mapping.former and mapping.former.port == port:
                await mapping.former.resources.aclose()
                mapping.former = None
            if mapping.listener.port == port and mapping.listener.on_ipv6 and ":" in binding.host_ip:
                await mapping.listener.on_ipv6.resources.aclose()
                mapping.listener.on_ipv6 = None
            if mapping.listener.port == port and mapping.listener.system_port:
                raise OSError(errno.EADDRINUSE, "address already in use")
        return await self._listeners.open(published.rights, binding, port, published.address)

    async def _offer_former_ports(self) -> None:
        """Open the former ports that are free, and record what that, or the loss of one, has changed."""
        for published in list(self._published.values()):
            container = published.rights.container
            for mapping in published.mappings:
                if mapping.former is None:
                    mapping.former = await self._open_former(published, mapping.listener)
            ports = _describe(container, published.mappings)
            if container.extension and container.ports and ports != container.ports:
                container.ports = ports
                self._daemon.spawn(self._store.checkpoint(container), "save a container's ports")

    async def _open_former(self, published: _Published, main: Listener) -> Listener | None:
        project = published.rights.container.extension
        if project is None:
            return None
        binding = main.binding._replace(host_ip=LOOPBACK)
        written = binding.host_ports.start or binding.port
        usual = written + PRIVILEGED_PORT_OFFSET * (written < FIRST_UNPRIVILEGED_PORT)
        port = project.ports.former.get(f"{written}/{binding.protocol}", usual)
        if port == binding.host_ports.start:
            return None  # it has that port at the address that it asks for, or its holder may only be restarting
        others = (one for one in self._store.all() if one.extension and one.extension.service != project.service)
        siblings = (one for one in others if one.extension and one.extension.project == project.project)
        if any(port in wanted.host_ports for one in siblings for wanted in bindings(one.host_config)):
            return None
        with suppress(OSError):  # it is not free
            if published.rights.access(binding, port) is not Access.BORROWED:
                return await self._listeners.open(published.rights, binding, port, published.address)
        return None

    def _mappings(self, protocol: str) -> list[_Mapping]:
        mappings = (mapping for published in self._published.values() for mapping in published.mappings)
        return [mapping for mapping in mappings if mapping.listener.binding.protocol == protocol]

    def _explain(self, error: OSError, binding: Binding) -> str:
        port = binding.host_ports[-1]
        place = f"{binding.host_ip or LOOPBACK}:{port}"
        is_ours = any(mapping.listener.port == port for mapping in self._mappings(binding.protocol))
        if is_ours and error.errno == errno.EADDRINUSE:
            return f"Bind for {place} failed: port is already allocated"
        return f"Error starting userland proxy: listen {binding.protocol} {place}: bind: {_cause(error, port)}"


def _accepts_any_port(container: Container) -> bool:
    return container.extension is not None and container.extension.ports.any_port


def _is_public(binding: Binding) -> bool:
    return not ip_address(binding.host_ip or LOOPBACK).is_loopback


def _narrowed(
    published: _Published, wanted: Sequence[Binding], keeps_addresses: Callable[[Binding], bool]
) -> Sequence[Binding]:
    """Keep a project's ports on loopback unless its user has chosen otherwise, and leave out those of SCTP."""
    project = published.rights.container.extension
    if project is None:
        return wanted
    if project.ports.uses_host_ips:  # a port without an address is then on all of them, as in Docker
        wanted = [binding._replace(host_ip=binding.host_ip or _ALL_ADDRESSES) for binding in wanted]
    kept = []
    for binding in wanted:
        address = ip_address(binding.host_ip or LOOPBACK)
        if binding.protocol == "sctp":
            published.notes.append(f"gets no port at localhost for {binding.port}/sctp")
        elif address.is_loopback:
            kept.append(binding)
        elif project.ports.uses_host_ips:
            kept.append(binding)
            risk = "outside clients appear to come from the network's gateway, which a server may trust"
            note = f"is published at {address}: {risk}"
            if not keeps_addresses(binding) and note not in published.notes:
                published.notes.append(note)
        else:
            kept.append(binding._replace(host_ip=""))
            if not address.is_unspecified:
                remedy = "SEXTANT_COMPOSE_HOST_IPS=1 allows that address"
                published.notes.append(f"has its port {binding.port} at localhost in place of {address}: {remedy}")
    return list(dict.fromkeys(kept))


def _describe(container: Container, mappings: Iterable[_Mapping]) -> JSONObject:
    ports: JSONObject = dict.fromkeys(f"{port}/{protocol}" for port, protocol in exposed(container))
    for listener in (mapping.shown for mapping in mappings):
        key = f"{listener.binding.port}/{listener.binding.protocol}"
        entry = {"HostIp": listener.binding.host_ip or LOOPBACK, "HostPort": str(listener.port)}
        ports[key] = [*(ports[key] or ()), entry]
    return ports


def _note(mapping: _Mapping) -> str:
    """Return what to say after a container's name if it has not simply got a port, or else ""."""
    listener = mapping.shown
    if mapping.obstacle and mapping.awaited:
        cause = _cause(mapping.obstacle, mapping.awaited.host_ports.start)
        return f"is published at {LOOPBACK}:{listener.port} until it gets {_address_of(mapping.awaited)}: {cause}"
    if mapping.obstacle:
        written = listener.binding.host_ports.start
        kind = "UDP port" if listener.binding.protocol == "udp" else "port"
        return f"is published at {kind} {listener.port} in place of {written}: {_cause(mapping.obstacle, written)}"
    if listener.system_port:
        return (
            f"takes port {listener.port} from Sextant, whose server is at {LOOPBACK}:{listener.system_port} meanwhile"
        )
    return ""


def _address_of(binding: Binding) -> str:
    host = f"[{binding.host_ip}]" if ":" in binding.host_ip else binding.host_ip
    return f"{host}:{binding.host_ports.start}" if binding.host_ports.start else host


def _serves_pods(published: _Published, listener: Listener) -> bool:
    """Whether pods reach a port at their gateway. They call a project by its Services, and the cluster's ports stay."""
    is_of_cluster = listener.port in (_DNS_PORT, *OTLP_PORTS, *(row.port for row in published.rights.table))
    return published.rights.container.extension is None and not is_of_cluster


def _cause(error: OSError, port: int) -> str:
    text = error.strerror or str(error)
    remedy = f" (as root: sysctl net.ipv4.ip_unprivileged_port_start={port})" if error.errno == errno.EACCES else ""
    return text[:1].lower() + text[1:] + remedy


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
