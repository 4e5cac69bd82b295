"""Decides which LoadBalancer gets each port of a node's published address. Upstream counterpart: k3s's ServiceLB.

The Service proxy's rules serve the ports, so nothing listens and they outlast the agent. A Service gets no port that
the port guard refuses or that anything else holds. Of two Services, the one that has the port keeps it, also across a
restart of the agent; otherwise the older one gets it. Of the programs that start to listen on a Service's port, only
those of root take it away.
"""

import logging
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.conntrack import local_addresses
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import loadbalancers
from sextant._shared.kube.kinds.hostports import EVERY_ADDRESS, Claim
from sextant._shared.kube.kinds.loadbalancers import Grant, NodeReport, port_name
from sextant._systems.kubernetes.node.net.holders import PortHolders
from sextant._systems.kubernetes.node.net.portguard import GRANTED, REFUSED, PortGuard
from sextant._systems.kubernetes.node.net.reports import ReportWriter, ServiceWarning, repeat_warnings
from sextant._systems.kubernetes.node.net.routes import Route, uplinks_of
from sextant._systems.kubernetes.node.net.tunnel import ADDRESS_ANNOTATION, LINK, NODES_LINK
from sextant._systems.kubernetes.node.services.model import ServicePort
from sextant._systems.kubernetes.node.services.nftables_proxier import LOCAL_PROTOCOLS

POLL_SECONDS = 2.0
"""The interval at which the machine's addresses and listeners are read again."""
RESTART_SECONDS = 30.0
"""How long a port stays with a program that has stopped listening, since it may be restarting."""
REPORT_SECONDS = 10.0

logger = logging.getLogger("sextant.node.ports")

type _Port = tuple[int, str]


class AddressPublisher:
    """Assigns the ports of ``address``, or of all the machine's addresses but loopback and ``gateway``.

    With the address "" it only withdraws an earlier report. ``node`` returns this node's Node, and ``pods`` its pods.
    """

    def __init__(
        self,
        client: RestClient,
        port_guard: PortGuard,
        events: EventRecorder,
        node_name: str,
        *,
        address: str,
        gateway: str,
        node: Callable[[], JSONObject | None],
        pods: Callable[[], Iterable[JSONObject]],
    ) -> None:
        self._client = client
        self._guard = port_guard
        self._node_name = node_name
        self._address = address
        self._gateway = gateway
        self._node = node
        self._holders = PortHolders(pods, port_guard.is_honoured)
        self._events = events
        self._addresses: tuple[str, ...] = ()
        self._claimed: set[_Port] = set()
        self._last_heard: dict[_Port, tuple[str, float]] = {}
        self._taken: dict[_Port, str] = {}
        self._report: NodeReport | None = None
        self._outcomes: dict[tuple[str, str], tuple[JSONObject, str]] = {}
        """By a Service's uid and a claim: the Service, and why the claim is refused or ""."""
        self._announced: dict[tuple[str, str], str] = {}
        self._granted: set[str] = set()
        """The ports in the last report. They stay the Services' while the machine has no address."""
        annotation = loadbalancers.REPORT_ANNOTATION
        self._writer = ReportWriter(
            client, node_name, annotation, REPORT_SECONDS, partial(self._annotation, annotation)
        )

    def start(self, host: Host, wake: Callable[[], None]) -> None:
        """Follow the machine, and call ``wake`` when the ports must be assigned anew."""
        self._report = loadbalancers.node_report(node) if (node := self._node()) else None
        host.spawn(self._writer.run(), name="published port report")
        if self._address:
            host.spawn(repeat_warnings(self._events, host.clock, self._refusals), name="refused published ports")
            host.spawn(self._poll(wake), name="published ports")

    async def assign(
        self, services: Iterable[JSONObject], ports: Sequence[ServicePort], routes: Collection[Route] = ()
    ) -> list[ServicePort]:
        """Return the Services' ``ports`` with the published addresses that they get. ``routes`` are the host's."""
        if not self._address:
            self._report = None
            return list(ports)
        balancers = sorted(
            filter(loadbalancers.uses_bundled_balancer, services),
            key=lambda service: (meta.creation_timestamp(service) or "", meta.key_of(service)),
        )
        self._outcomes = {}
        claims = [(service, claim) for service in balancers for claim in self._claims(service)]
        self._claimed = {(claim.port, claim.protocol) for _, claim in claims}
        await self._survey()
        winners = self._decide(claims, self._taken | self._proxied(ports))
        granted: dict[str, list[ServicePort]] = {meta.key_of(service): [] for service in balancers}
        assigned = []
        for port in ports:
            key, added = f"{port.namespace}/{port.service}", self._addresses
            if winners.get((port.port, port.protocol)) == key:
                granted[key].append(port)
                assigned.append(
                    replace(port, addresses=port.addresses + added, load_balancer_vips=port.load_balancer_vips + added)
                )
            else:
                assigned.append(port)
        grants = {key: self._grant(own) for key, own in granted.items()}
        advertised = self._annotation(ADDRESS_ANNOTATION) or ""
        self._report = (
            NodeReport(main_address(self._addresses, routes, advertised), grants) if self._addresses else None
        )
        return assigned

    def announce(self) -> None:
        """Record the last assignment in events and on the Node. Call it once its rules are in the kernel."""
        for key, (service, refusal) in self._outcomes.items():
            if self._announced.get(key) == refusal:
                continue
            if refusal:
                self._events.warning(service, REFUSED, f"{key[1]}: {refusal}")
            else:
                self._events.normal(service, GRANTED, f"{key[1]}: published by the node {self._node_name}")
        self._announced = {key: refusal for key, (_, refusal) in self._outcomes.items()}
        self._writer.submit(self._report)

    def _refusals(self) -> list[ServiceWarning]:
        outcomes = self._outcomes.items()
        return [(service, REFUSED, f"{claim}: {refusal}") for (_, claim), (service, refusal) in outcomes if refusal]

    def _annotation(self, name: str) -> str | None:
        return meta.annotations(node).get(name) if (node := self._node()) else None

    def _claims(self, service: JSONObject) -> list[Claim]:
        try:
            return loadbalancers.published_claims(service, self._address)
        except ValueError as error:
            self._outcomes[meta.uid(service), f"LoadBalancer {self._address}"] = service, str(error)
            return []

    def _decide(self, claims: Sequence[tuple[JSONObject, Claim]], taken: dict[_Port, str]) -> dict[_Port, str]:
        """Return the Service that gets each port, and note each claim's outcome."""
        held = self._report.services if self._report else {}

        def is_new(service: JSONObject, claim: Claim) -> bool:
            return port_name(claim.port, claim.protocol) not in held.get(meta.key_of(service), Grant()).ports

        winners: dict[_Port, str] = {}
        for service, claim in sorted(claims, key=lambda pair: is_new(*pair)):
            port, verdict, refusal = (claim.port, claim.protocol), self._guard.ownership.judge(claim), ""
            if claim.protocol.lower() not in LOCAL_PROTOCOLS:
                refusal = "only TCP and UDP are served"
            elif not verdict.is_honoured:
                refusal = verdict.message
            elif not self._addresses:
                refusal = f"the machine of the node {self._node_name} does not have this address"
            elif port in taken or port in winners:
                holder = taken.get(port) or f"the Service {winners[port]}"
                refusal = f"on the node {self._node_name}, the port is held by {holder}"
            else:
                winners[port] = meta.key_of(service)
            self._outcomes[meta.uid(service), str(claim)] = service, refusal
        return winners

    def _proxied(self, ports: Iterable[ServicePort]) -> dict[_Port, str]:
        """Name the holders of the ports that the proxy serves on the published addresses anyway."""
        holders = {}
        for port in ports:
            service = f"the Service {port.namespace}/{port.service}"
            if port.node_port:
                holders[port.node_port, port.protocol] = f"{service}, as its node port"
            if any(address in self._addresses for address in port.addresses):
                holders[port.port, port.protocol] = f"{service}, with an external IP"
        return holders

    def _grant(self, ports: Sequence[ServicePort]) -> Grant:
        nodes = {endpoint.node for port in ports for endpoint in port.reachable_endpoints if endpoint.is_ready}
        no_local_endpoints = any(port.local_only for port in ports) and self._node_name not in nodes
        return Grant(tuple(port_name(port.port, port.protocol) for port in ports), no_local_endpoints)

    async def _survey(self) -> None:
        """Read the addresses to publish, and which pods and programs hold the claimed ports on them."""
        await self._holders.refresh({number for number, _ in self._claimed})
        own = (address for address in local_addresses() if not address.startswith("127.") and address != self._gateway)
        self._addresses = tuple(sorted(address for address in own if self._address in (address, EVERY_ADDRESS)))
        now = self._client.clock.monotonic()
        if self._report:
            self._granted = {port for grant in self._report.services.values() for port in grant.ports}
        heard = {}
        for port in self._claimed:
            if name := self._holders.listener(*port, self._addresses, only_root=port_name(*port) in self._granted):
                heard[port] = name, now
        recent = {port: last for port, last in self._last_heard.items() if now - last[1] < RESTART_SECONDS}
        self._last_heard = recent | heard
        taken = {port: name for port, (name, _) in self._last_heard.items()} | self._holders.pods_by_port(
            self._addresses
        )
        self._taken = {port: name for port, name in taken.items() if port in self._claimed}

    async def _poll(self, wake: Callable[[], None]) -> None:
        async for attempt in every(POLL_SECONDS, "survey of published ports", self._client.clock, logger):
            with attempt:
                before = self._addresses, self._taken
                await self._survey()
                if (self._addresses, self._taken) != before:
                    wake()


def main_address(addresses: Collection[str], routes: Collection[Route], advertised: str = "") -> str:
    """Return the address to show of a machine's several: that of its default route, or else the ``advertised`` one.

    Those on the links between nodes come last, since other machines do not reach them.
    """
    uplinks = uplinks_of(routes)
    links = {str(route.destination.network_address): route.link for route in routes if route.table == "local"}

    def rank(address: str) -> tuple[bool, bool, bool, IPv4Address]:
        link = links.get(address)
        return link not in uplinks, link in (LINK, NODES_LINK), address != advertised, IPv4Address(address)

    return min(addresses, key=rank)
