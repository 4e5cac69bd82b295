"""The node's Service networking: proxy rules, cluster DNS, and API server access from pods."""

import asyncio
import errno
import logging
import socket
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from functools import partial
from ipaddress import IPv4Network
from typing import Any

import orjson

from sextant._shared.foundation.component import Component, Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux import sysctls
from sextant._shared.foundation.linux.conntrack import forget_flows, local_addresses
from sextant._shared.foundation.linux.kernel_modules import BRIDGE_SYSCTL, NODE_MODULES, load_modules
from sextant._shared.foundation.linux.nftables import TableWatch
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import ProgramError, output_of
from sextant._shared.kube.apimachinery.meta import labels
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.node.dns.component import ClusterDNS
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT, SocketOpener, free_socket, host_socket
from sextant._systems.kubernetes.node.net import bridge_routing, policyrules, tunnel
from sextant._systems.kubernetes.node.net.boundary import collector_chains
from sextant._systems.kubernetes.node.net.forwarder import PortForwarder
from sextant._systems.kubernetes.node.net.host_endpoints import admission_rules
from sextant._systems.kubernetes.node.net.monitor import ServiceMonitor
from sextant._systems.kubernetes.node.net.own_ports import own_ports_chain
from sextant._systems.kubernetes.node.net.portguard import PortGuard
from sextant._systems.kubernetes.node.net.published import AddressPublisher
from sextant._systems.kubernetes.node.net.routes import (
    OWN_METRIC,
    SERVICE_PROTOCOL,
    Route,
    overlapping,
    particular,
    read_all_routes,
)
from sextant._systems.kubernetes.node.services.conntrack import ServedFlows
from sextant._systems.kubernetes.node.services.healthcheck import HealthCheckServers
from sextant._systems.kubernetes.node.services.model import ZONE_LABEL, ServicePort, is_ipv4, service_ports
from sextant._systems.kubernetes.node.services.nftables_proxier import (
    MAPS,
    TABLE,
    Table,
    removal,
    table_from_listing,
    table_of,
    transaction,
)

SETTLE_SECONDS = 0.05
# The rules of all services are computed at once. Where that takes long, changes are gathered for a multiple of that
# time, up to kube-proxy's ``minSyncPeriod``.
SETTLE_FACTOR = 4
MAX_SETTLE_SECONDS = 1.0
RETRY_SECONDS = 10.0
UNHEALTHY_SECONDS = 60.0
"""How long syncs may fail before the proxy counts as unhealthy: twice kube-proxy's ``syncPeriod``."""
TEST_SECONDS, RETEST_SECONDS = 30.0, 5.0
"""The pause between self-tests, and that after a failed one."""
LISTENERS_SECONDS, LISTENERS_POLL_SECONDS = 20.0, 0.05
"""How long the first self-test waits for listeners that start beside the agent, and how often it looks."""

logger = logging.getLogger("sextant.node.network")


@dataclass(frozen=True, slots=True)
class NodeNetworkConfig:
    """Node network settings.

    ``gateway`` is the node's pod bridge address; ``api_port`` is the API server's loopback port, or 0 if it is remote.
    """

    is_enabled: bool = True
    bridge: str = "sextant0"
    gateway: str = "10.88.0.1"
    service_cidr: str = "10.96.0.0/16"
    dns_address: str = "10.96.0.10"
    domain: str = "cluster.local"
    api_port: int = 6443
    pod_cidr: str = ""
    """The range of the pods on the bridge, from which Services are tested; "" for no self-test."""
    has_listeners: bool = True
    """Whether the agent itself serves DNS and the API on the bridge, rather than ``NodeListeners`` beside it."""
    has_dns: bool = True
    """Whether the node serves cluster DNS. Pods get ``dns_address`` in any case, for a server in the cluster."""
    has_network_policy: bool = True
    has_load_balancer: bool = True
    machine_ports: tuple[int, ...] = ()
    """The cluster's TCP ports that the host's firewall must let containers reach at any address."""


def bridge_listeners(
    networks: Sequence[tuple[NodeNetworkConfig, SocketOpener]],
    services: SharedInformer,
    slices: SharedInformer,
    client: RestClient | None = None,
) -> list[Component]:
    """Return what pods reach at the bridges' addresses: the forwarders to a local API server, and cluster DNS.

    ``networks`` are those of one cluster's nodes, each with what opens sockets in it. They share one zone.
    """
    listeners: list[Component] = [
        PortForwarder(config.gateway, port, "127.0.0.1", port, near=partial(free_socket, sockets, socket.SOCK_STREAM))
        for config, sockets in networks
        if (port := config.api_port)
    ]
    if with_dns := [(config, sockets) for config, sockets in networks if config.has_dns]:
        first, sockets = with_dns[0]
        further = [(config.gateway, opener) for config, opener in with_dns[1:]]
        listeners.append(
            ClusterDNS(
                services,
                slices,
                first.domain,
                first.gateway,
                aliases=[first.dns_address],
                sockets=sockets,
                client=client,
                further=further,
            )
        )
    return listeners


class NodeNetwork:
    """Runs the Service proxy's nftables table, its self-test and, unless they run apart, the bridge's listeners."""

    def __init__(
        self,
        config: NodeNetworkConfig,
        services: SharedInformer,
        slices: SharedInformer,
        node_name: str,
        own_node: SharedInformer | None = None,
        port_guard: PortGuard | None = None,
        *,
        on_tested: Callable[[], None] = lambda: None,
        publisher: AddressPublisher | None = None,
        health_checks: HealthCheckServers | None = None,
        client: RestClient | None = None,
        pods: Callable[[], Collection[JSONObject]] = tuple,
    ) -> None:
        self._pods = pods
        self._seal = TableSeal(f"ip {TABLE}", tuple(MAPS))
        self._publisher = publisher
        self._health_checks = health_checks
        self._port_guard = port_guard
        self._config = config
        self._services = services
        self._slices = slices
        self._node_name = node_name
        self._changed = asyncio.Event()
        self._host: Host | None = None
        self._problem: str | None = None if config.is_enabled else "switched off by the node's configuration"
        self._failing_since: float | None = None
        self._is_listening = False
        self._table: Table | None = None
        self._flows = ServedFlows(())
        self._topology_zone = ""
        self._routed: set[IPv4Network] = set()
        self._host_routes: frozenset[Route] = frozenset()
        self._is_range_free = True
        self._settle = SETTLE_SECONDS
        self._listeners = bridge_listeners(
            [(config, host_socket)] if config.has_listeners else [], services, slices, client
        )
        self._is_dns_here = False
        self._writing = asyncio.Lock()
        self._on_tested = on_tested
        self._monitor = ServiceMonitor(config.bridge, config.pod_cidr, config.service_cidr) if config.pod_cidr else None
        for informer in (services, slices):
            informer.add_handler(EventHandler(self._added, self._updated, self._deleted))
        if port_guard is not None:
            port_guard.subscribe(self._changed.set)
        if own_node is not None:
            own_node.add_handler(EventHandler(lambda node, _: self._locate(node), lambda _, node: self._locate(node)))

    @property
    def problem(self) -> str | None:
        """Why Services do not work on this node: "" if they do, None before the first sync."""
        return self._monitor.problem if self._monitor and self._problem == "" else self._problem

    @property
    def is_proxy_healthy(self) -> bool:
        """Whether the rules are reasonably current. As in kube-proxy, neither DNS nor one failed sync counts."""
        if self._host is None or self._failing_since is None:
            return True
        return self._host.clock.monotonic() - self._failing_since < UNHEALTHY_SECONDS

    @property
    def untested(self) -> str:
        """Why the self-test does not run, or "" if it does."""
        return self._monitor.untested if self._monitor else "the node's configuration names no pod range"

    @property
    def overlap(self) -> str:
        """Which route of another program overlaps the pod or Service range, or ""."""
        return self._monitor.overlap if self._monitor else ""

    async def start(self, host: Host) -> None:
        """Start DNS and wait for the first rule sync and self-test to succeed or fail.

        After a failure the node still runs pods, reports the problem and retries.
        """
        if not self._config.is_enabled:
            return
        self._host = host
        if self._publisher is not None:
            self._publisher.start(host, self._changed.set)
        await self._try()
        host.spawn(guard("services", self._follow, host.clock, Backoff(0.5, 10.0), logger), name="services")
        if self._monitor is not None:
            await self._wait_for_listeners(host)
            await self._test(self._monitor)
            host.spawn(self._keep_testing(self._monitor), name="self-test")

    async def stop(self) -> None:
        """Stop, leaving the rules in place so that pod traffic continues during an agent restart."""
        for listener in self._listeners:
            await listener.stop()
        if self._monitor is not None:
            self._monitor.test.close()

    async def _wait_for_listeners(self, host: Host) -> None:
        """Wait while DNS in another process refuses connections. Whatever else is wrong, the self-test names."""
        deadline = host.clock.monotonic() + LISTENERS_SECONDS
        while self._config.has_dns and not self._config.has_listeners and host.clock.monotonic() < deadline:
            with host_socket(socket.SOCK_STREAM) as probe:
                probe.settimeout(LISTENERS_POLL_SECONDS)
                if await asyncio.to_thread(probe.connect_ex, (self._config.gateway, DNS_PORT)) != errno.ECONNREFUSED:
                    return
            await host.clock.sleep(LISTENERS_POLL_SECONDS)

    async def _keep_testing(self, monitor: ServiceMonitor) -> None:
        assert self._host is not None
        async for attempt in every(
            lambda: RETEST_SECONDS if self.problem else TEST_SECONDS, "network self-test", self._host.clock, logger
        ):
            with attempt:
                before = self.problem, self.untested, self.overlap
                try:
                    async with self._writing:
                        await self._restore_host()
                except (ProgramError, OSError) as error:  # the test tells whether it matters
                    logger.info("the host's sysctls and routes were not restored: %s", one_sentence(error))
                await self._test(monitor)
                if (self.problem, self.untested, self.overlap) != before:
                    self._on_tested()

    async def _test(self, monitor: ServiceMonitor) -> None:
        if self._problem:
            return
        config = self._config
        # pods that have replaced this node's DNS server are their owner's to check
        server = config.dns_address if self._is_dns_here else config.gateway
        await monitor.check(server if config.has_dns else "", f"dns-version.{config.domain}")

    async def _restore_host(self) -> None:
        """Set the sysctls and routes again: ``sysctl --system``, a VPN or a network manager may have changed them."""
        for name in (sysctls.IP_FORWARD, BRIDGE_SYSCTL):
            sysctls.switch_on(name)
        await self._survey_routes()
        await self._route_services()

    async def _try(self) -> bool:
        assert self._host is not None
        try:
            async with self._writing:
                await self._listen()
                await self._apply()
            self._announce()
        except (ProgramError, OSError) as error:
            problem = one_sentence(error)
            if problem != self._problem:
                logger.warning("services do not work on this node: %s", problem)
            if self._failing_since is None:
                self._failing_since = self._host.clock.monotonic()
            self._problem = problem
            return False
        self._problem, self._failing_since = "", None
        return True

    def _announce(self) -> None:
        """Tell load balancers and their users what the rules that are now in the kernel serve."""
        assert self._host is not None
        if self._publisher is not None:
            self._publisher.announce()
        if self._health_checks is not None:
            self._health_checks.sync(self._host, self._services.lister.list(), self._slices.lister.list())

    async def _listen(self) -> None:
        """Enable IP forwarding, route the host's Service traffic, and serve DNS and the API on the bridge."""
        if self._is_listening:
            return
        assert self._host is not None
        config = self._config
        await load_modules(*NODE_MODULES)
        if config.bridge not in _links():  # CNI plug-ins or another runtime connect the pods
            await output_of("ip", "link", "add", config.bridge, "up", "type", "bridge")
            await output_of("ip", "address", "add", config.gateway, "dev", config.bridge)
        await self._restore_host()
        for listener in self._listeners:
            await listener.stop()
            await listener.start(self._host)
        self._is_listening = True

    async def _follow(self) -> None:
        assert self._host is not None
        watch = TableWatch(f"ip {TABLE}", self._host.clock, seal=self._seal)
        while True:
            if self._problem:
                await self._host.clock.sleep(RETRY_SECONDS)
            elif await watch.lost_before(self._changed):
                self._table = None
            else:
                await self._host.clock.sleep(self._settle)
            self._changed.clear()
            await self._try()

    async def _apply(self) -> None:
        assert self._host is not None
        began = self._host.clock.monotonic()
        ports = service_ports(
            self._services.lister.list(), self._slices.lister.list(), self._node_name, self._topology_zone
        )
        ports = [self._answered_here(port) for port in ports]
        if self._port_guard is not None:
            ports = self._port_guard.screen(self._services.lister.list(), ports)
        if self._publisher is not None:
            ports = await self._publisher.assign(self._services.lister.list(), ports, self._host_routes)
        self._is_dns_here = any(map(self._is_own_dns, ports))
        if self._monitor is not None:
            ports.append(self._monitor.test.service_port)
        wanted = table_of(
            ports, service_cidr=self._config.service_cidr, node_name=self._node_name, pod_cidr=self._config.pod_cidr
        )
        wanted = replace(wanted, chains={**wanted.chains, **self._boundary(ports), "own_ports": self._own_ports(ports)})
        took = self._host.clock.monotonic() - began
        self._settle = min(max(SETTLE_SECONDS, took * SETTLE_FACTOR), MAX_SETTLE_SECONDS)
        if self._table is None or self._seal.is_broken():
            self._table = await self._left_table()
        text = transaction(self._table, wanted)
        if text:
            with self._seal.writing():
                await self._run_nft(text, wanted)
        was_missing = self._table is None or self._table.is_partial  # flows that began without rules lead nowhere
        self._table = wanted
        flows = ServedFlows(ports)
        if was_missing or flows != self._flows:
            await self._forget_flows(flows)
        self._flows = flows
        await self._route_services()

    def _own_ports(self, ports: Sequence[ServicePort]) -> list[str]:
        networks = self._port_guard.ownership.networks if self._port_guard else {}
        pod_ranges = [network for network, use in networks.items() if use == "pods"]
        return own_ports_chain(self._config.gateway, self._config.machine_ports, ports, self._pods(), pod_ranges)

    def _boundary(self, ports: Sequence[ServicePort]) -> dict[str, list[str]]:
        if self._port_guard is None:
            return {}
        gateway = self._config.gateway
        chains = self._port_guard.boundary(
            self._config.bridge, gateway, self._host_routes, self._services.lister.list()
        )
        hook, *rules = chains["boundary_input"]
        admitted = admission_rules(gateway, ports, self._pods(), self._port_guard.is_honoured)
        chains["boundary_input"] = [hook, *admitted, *rules]
        return chains | collector_chains(gateway, ports)

    async def _survey_routes(self) -> None:
        """Note which routes to Services exist, and whether another program has one into the Service range.

        The boundary depends on the host's routes, so a change of them causes a sync.
        """
        config, routes = self._config, frozenset(await asyncio.to_thread(read_all_routes))
        if routes != self._host_routes and self._is_listening:
            self._changed.set()
        self._host_routes = routes
        self._is_range_free = overlapping(particular(routes), config.service_cidr, config.bridge) is None
        self._routed = {
            route.destination for route in routes if route.link == config.bridge and route.protocol == SERVICE_PROTOCOL
        }

    async def _route_services(self) -> None:
        """Give the host a route to each cluster IP.

        A range that may overlap a network of the host is not routed as a whole: a further ServiceCIDR, or the default
        one if another program has a route into it.
        """
        default = IPv4Network(self._config.service_cidr)
        addresses = (service["spec"].get("clusterIP") or "" for service in self._services.lister.list())
        wanted = {IPv4Network(address) for address in addresses if is_ipv4(address)}
        if self._is_range_free:
            wanted = {default, *(single for single in wanted if not single.subnet_of(default))}
        target = f"dev {self._config.bridge} protocol {SERVICE_PROTOCOL}"
        commands = [f"route replace {network} {target} metric {OWN_METRIC}\n" for network in wanted - self._routed]
        commands += [f"route flush exact {network} {target}\n" for network in self._routed - wanted]
        if commands:
            await output_of("ip", "-batch", "-", stdin="".join(commands).encode())
        self._routed = wanted

    def _locate(self, node: JSONObject) -> None:
        if (zone := labels(node).get(ZONE_LABEL, "")) != self._topology_zone:
            self._topology_zone = zone
            self._changed.set()

    def _is_own_dns(self, port: ServicePort) -> bool:
        is_dns = self._config.has_dns and self._config.dns_address in port.addresses
        return is_dns and len(port.endpoints) == 1 and not port.endpoints[0].node

    def _answered_here(self, port: ServicePort) -> ServicePort:
        """Point the DNS Service at this node's own server, unless pods back that Service."""
        if not self._is_own_dns(port):
            return port
        return replace(port, endpoints=(replace(port.endpoints[0], address=self._config.gateway),))

    async def _left_table(self) -> Table | None:
        """Read the nftables table that a previous agent left; None if there is no readable one."""
        try:
            listing = await output_of("nft", "--json", "--terse", "list", "table", "ip", TABLE)
            return table_from_listing(orjson.loads(listing))
        except (ProgramError, orjson.JSONDecodeError) as error:
            logger.debug("no table is taken over: %s", error)
            return None

    async def _run_nft(self, text: str, wanted: Table) -> None:
        if self._table is not None:
            # fails where the table is gone: mere additions would make one without hooks
            text = f"add chain ip {TABLE} prerouting\n{text}"
        try:
            await output_of("nft", "-f", "-", stdin=text.encode())
        except ProgramError as error:
            # somebody else changed the table: from here on only the whole is sure
            self._table = None
            logger.warning("the service rules are written anew: %s", error)
            await output_of("nft", "-f", "-", stdin=transaction(None, wanted).encode())

    async def _forget_flows(self, served: ServedFlows) -> None:
        own, before = local_addresses(), self._flows
        try:
            await asyncio.to_thread(forget_flows, lambda flow: served.is_stale(flow, own, before))
        except OSError as error:
            logger.warning("clients of UDP services may go on asking pods that are gone: %s", error)

    def _added(self, _obj: JSONObject, _initial: bool) -> None:
        self._changed.set()

    def _updated(self, _old: JSONObject, _new: JSONObject) -> None:
        self._changed.set()

    def _deleted(self, _obj: Any) -> None:
        self._changed.set()


def _links() -> set[str]:
    return {name for _, name in socket.if_nameindex()}


async def remove_rules(bridge: str = "") -> None:
    """Remove the Service and NetworkPolicy rules, the tunnel, and ``bridge`` if it exists."""
    for link in _links() & {tunnel.LINK, bridge}:
        await output_of("ip", "link", "delete", link)
    await output_of("nft", "-f", "-", stdin=(removal() + policyrules.REMOVAL + tunnel.REMOVAL).encode())
    await bridge_routing.remove_table()
