"""Publishes the TCP ports of LoadBalancer Services on 127.0.0.1, for browsers and tools on the node's machine.

UDP ports are published too where a Service asks for that.

A Service gets a privileged port only if it asks for exactly that, and never one that the port guard refuses. Of two
Services that want one port, the one that has it keeps it; the other gets a warning event and is tried again. Any
Service gives way to a pod that needs the port of the machine, unless the port guard refuses that pod. A Compose service
may borrow the port of a registry that is off.
"""

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import SERVICES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.hostports import (
    FIRST_UNPRIVILEGED_PORT,
    LOOPBACK,
    PORTS_ANNOTATION,
    PRIVILEGED_PORT_OFFSET,
    load_balancer_claim,
    local_ports,
    local_udp_ports,
)
from sextant._shared.kube.kinds.loadbalancers import Grant, NodeReport, port_name
from sextant._shared.kube.kinds.node_reports import LOCAL_REPORT_ANNOTATION
from sextant._shared.kube.kinds.projects import PUBLISHES_ANNOTATION
from sextant._systems.kubernetes.node.dns.forward import SocketOpener, host_socket
from sextant._systems.kubernetes.node.net.datagrams import DatagramForwarder
from sextant._systems.kubernetes.node.net.forwarder import MAX_CONNECTIONS, PortForwarder, SocketMaker, local_socket
from sextant._systems.kubernetes.node.net.holders import PortHolders
from sextant._systems.kubernetes.node.net.hostpods import HostNetworkPods
from sextant._systems.kubernetes.node.net.lent_port import LentPortForwarder, refusal_message
from sextant._systems.kubernetes.node.net.ownership import Verdict
from sextant._systems.kubernetes.node.net.portguard import PortGuard
from sextant._systems.kubernetes.node.net.reports import ReportWriter, ServiceWarning, repeat_warnings
from sextant._systems.kubernetes.node.services.model import is_ipv4

__all__ = ["FIRST_UNPRIVILEGED_PORT", "PORTS_ANNOTATION", "PRIVILEGED_PORT_OFFSET", "LocalPortPublisher", "local_ports"]

PUBLISHED = "LocalPortPublished"
UNAVAILABLE = "LocalPortUnavailable"
_CONNECTION_REFUSED = "RegistryConnectionRefused"
MAX_PUBLISHED_PORTS = 256
RETRY_SECONDS = 3.0


@dataclass(frozen=True, slots=True)
class _Route:
    uid: str
    local_port: int
    address: str
    port: int
    service: str
    protocol: str = "TCP"
    is_lent: bool = False


class LocalPortPublisher:
    """Publishes LoadBalancer Service ports on 127.0.0.1, with one forwarder per port.

    ``far`` creates sockets in the network namespace that can reach cluster IPs. The ``reserved`` ports are never
    published; ``guard`` decides about the others. If the node's pods share this process's loopback, ``log_root`` is
    the directory of their logs. With ``is_only_way_in``, the ports are reported for the Services' status.
    ``sockets`` is to UDP what ``far`` is to TCP.
    """

    def __init__(
        self,
        client: RestClient,
        node_name: str,
        reserved: Collection[int],
        far: SocketMaker = local_socket,
        guard: PortGuard | None = None,
        log_root: Path | None = None,
        *,
        is_only_way_in: bool = False,
        sockets: SocketOpener = host_socket,
    ) -> None:
        self._far_datagrams = partial(sockets, socket.SOCK_DGRAM)
        self._writer = (
            ReportWriter(client, node_name, LOCAL_REPORT_ANNOTATION, RETRY_SECONDS) if is_only_way_in else None
        )
        self._guard = guard
        self._reserved = reserved
        self._far = far
        self._events = EventRecorder(client, "service-lb", host=node_name)
        self._services = SharedInformer(client, SERVICES, selection=Selection(fields="spec.type=LoadBalancer"))
        self._changed = asyncio.Event()
        self._forwarders: dict[_Route, PortForwarder | DatagramForwarder] = {}
        self._problems: list[ServiceWarning] = []
        self._services.add_handler(EventHandler(self._wake, self._wake, self._wake))
        is_honoured = guard.is_honoured if guard else lambda _claim: True
        self._pods = (
            HostNetworkPods(client, node_name, log_root, self._events, self._wake, is_honoured) if log_root else None
        )
        self._holders = self._pods.holders if self._pods else PortHolders()
        if guard is not None:
            guard.subscribe(self._wake)

    async def start(self, host: Host) -> None:
        host.spawn(self._services.run(), name="load balancers")
        host.spawn(self._events.run(), name="load balancer events")
        host.spawn(repeat_warnings(self._events, host.clock, lambda: self._problems), name="refused local ports")
        if self._pods is not None:
            host.spawn(self._pods.informer.run(), name="pods with host ports")
        if self._writer is not None:
            host.spawn(self._writer.run(), name="local port report")
        host.spawn(self._run(host), name="local ports")

    async def stop(self) -> None:
        while self._forwarders:
            await self._forwarders.popitem()[1].stop()

    def _wake(self, *_change: object) -> None:
        self._changed.set()

    async def _run(self, host: Host) -> None:
        await self._services.wait_synced()
        self._changed.set()
        while True:
            if self._problems:
                with contextlib.suppress(TimeoutError):
                    async with timeout(host.clock, RETRY_SECONDS):
                        await self._changed.wait()
            else:
                await self._changed.wait()
            self._changed.clear()
            await self._sync(host)

    async def _sync(self, host: Host) -> None:
        problems: list[ServiceWarning] = []
        wanted: dict[_Route, JSONObject] = {}
        needed = await self._needed_by_pods()
        services = sorted(self._services.lister.list(), key=lambda found: found["metadata"]["creationTimestamp"])
        for service in services:
            try:
                routes = [replace(route, is_lent=self._is_lent(service, route)) for route in _routes(service)]
            except ValueError as error:
                problems.append((service, UNAVAILABLE, str(error)))
                continue
            for route in routes:
                verdict = self._judge(service, route)
                if verdict.is_honoured and (pod := needed.get((route.local_port, route.protocol))):
                    verdict = Verdict(False, f"it gives way to {pod}")
                if not verdict.is_honoured:
                    problems.append((service, UNAVAILABLE, self._unavailable(service, route, verdict.message)))
                    continue
                wanted[route] = service
        for route in self._forwarders.keys() - wanted.keys():
            await self._forwarders.pop(route).stop()
        for route, service in wanted.items():
            if route in self._forwarders:
                continue
            if cause := await self._publish(service, route, host):
                problems.append((service, UNAVAILABLE, self._unavailable(service, route, cause)))
            else:
                message = f"port {route.port} is published at 127.0.0.1:{route.local_port}"
                self._events.normal(service, PUBLISHED, message)
        self._warn(problems)
        if self._writer is not None:
            self._writer.submit(self._report(services))

    async def _needed_by_pods(self) -> dict[tuple[int, str], str]:
        """Name the pod that needs each port of loopback, by its number and protocol."""
        if self._pods is None:
            return {}
        tcp = await self._pods.needed_ports({route.local_port for route in self._forwarders if route.protocol == "TCP"})
        return self._holders.pods_by_port([LOOPBACK]) | {(port, "TCP"): pod for port, pod in tcp.items()}

    def _report(self, services: list[JSONObject]) -> NodeReport:
        ports: dict[str, list[str]] = {meta.key_of(service): [] for service in services}
        for route in self._forwarders:
            ports[route.service].append(port_name(route.local_port, route.protocol))
        return NodeReport(LOOPBACK, {key: Grant(tuple(names)) for key, names in ports.items()})

    def _warn(self, problems: list[ServiceWarning]) -> None:
        told = {(meta.uid(service), message) for service, _, message in self._problems}
        for service, reason, message in problems:
            if (meta.uid(service), message) not in told:
                self._events.warning(service, reason, message)
        self._problems = problems

    def _judge(self, service: JSONMapping, route: _Route) -> Verdict:
        if route.local_port in self._reserved:
            return Verdict(False, "the port is reserved for the cluster's own systems")
        claim = load_balancer_claim(service, route.local_port, route.protocol)
        return self._guard.ownership.judge(claim) if self._guard and not route.is_lent else Verdict()

    def _is_lent(self, service: JSONObject, route: _Route) -> bool:
        claim = load_balancer_claim(service, route.local_port, route.protocol)
        is_of_compose = PUBLISHES_ANNOTATION in meta.annotations(service)
        return is_of_compose and self._guard is not None and self._guard.ownership.lends(claim)

    def _refuse_connection(self, service: JSONObject, route: _Route) -> str:
        """Record that a connection to a lent port is refused, and return the reason."""
        message = refusal_message(route.local_port, meta.namespace(service), meta.name(service))
        self._events.warning(service, _CONNECTION_REFUSED, message)
        return message

    def _unavailable(self, service: JSONMapping, route: _Route, cause: str) -> str:
        """Return an event's message. It suggests another port only if the Service's namespace may publish one."""
        message = f"port {route.port} cannot be published at 127.0.0.1:{route.local_port}: {cause}"
        if route.protocol == "UDP":
            return f"UDP {message}"
        if self._guard and self._guard.ownership.policy.namespace_refusal(service["metadata"]["namespace"]):
            return message
        return f"{message}; choose another with the annotation {PORTS_ANNOTATION}"

    async def _publish(self, service: JSONObject, route: _Route, host: Host) -> str:
        """Start forwarding a local port to its Service. Return why that failed, or "" on success."""
        if len(self._forwarders) >= MAX_PUBLISHED_PORTS:
            return f"the limit of {MAX_PUBLISHED_PORTS} published ports is reached"
        forwarder = self._forwarder(service, route)
        try:
            await forwarder.start(host)
        except OSError as error:
            holder = await self._holder(route.local_port, route.protocol) if error.errno == errno.EADDRINUSE else ""
            return os.strerror(error.errno or 0).lower() + (f" by {holder}" if holder else "")
        self._forwarders[route] = forwarder
        return ""

    def _forwarder(self, service: JSONObject, route: _Route) -> PortForwarder | DatagramForwarder:
        if route.protocol == "UDP":
            return DatagramForwarder((LOOPBACK, route.local_port), (route.address, route.port), self._far_datagrams)
        if route.is_lent:
            refuse = partial(self._refuse_connection, service, route)
            return LentPortForwarder(route.local_port, (route.address, route.port), self._far, refuse)
        return PortForwarder(
            LOOPBACK, route.local_port, route.address, route.port, far=self._far, per_peer=MAX_CONNECTIONS
        )

    async def _holder(self, local_port: int, protocol: str) -> str:
        """Name who listens on a port of loopback, or return ""."""
        for route in self._forwarders:
            if (route.local_port, route.protocol) == (local_port, protocol):
                return f"the Service {route.service}"
        await self._holders.refresh({local_port})
        return self._holders.listener(local_port, protocol, [LOOPBACK])


def _routes(service: JSONObject) -> Iterator[_Route]:
    address = service["spec"].get("clusterIP") or ""
    if is_ipv4(address):
        for port, local_port in local_ports(service).items():
            yield _Route(service["metadata"]["uid"], local_port, address, port, meta.key_of(service))
        for port, local_port in local_udp_ports(service).items():
            yield _Route(service["metadata"]["uid"], local_port, address, port, meta.key_of(service), "UDP")
