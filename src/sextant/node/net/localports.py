"""Publishes the TCP ports of LoadBalancer Services on 127.0.0.1, for browsers and tools on the node's machine.

A Service never gets a privileged port or one of the cluster's own. Of two Services that want one port, the one that has
it keeps it; the other gets a warning event and is tried again.
"""

import asyncio
import contextlib
import os
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from sextant.client.cache.informer import EventHandler, SharedInformer
from sextant.client.events import EventRecorder
from sextant.client.resources import SERVICES
from sextant.client.rest import RestClient, Selection
from sextant.foundation.clock import timeout
from sextant.foundation.component import Host
from sextant.foundation.jsonio import JSONMapping, JSONObject
from sextant.node.net.forwarder import MAX_CONNECTIONS, PortForwarder, SocketMaker, local_socket
from sextant.node.services.model import is_ipv4

PORTS_ANNOTATION = "sextant.dev/localhost-ports"
"""``"80:8880,443:8843"`` publishes exactly these Service ports at these local ports; ``""`` publishes none."""
PUBLISHED = "LocalPortPublished"
UNAVAILABLE = "LocalPortUnavailable"
FIRST_UNPRIVILEGED_PORT = 1024
PRIVILEGED_PORT_OFFSET = 8000
MAX_PUBLISHED_PORTS = 256
RETRY_SECONDS = 3.0


def local_ports(service: JSONMapping) -> dict[int, int]:
    """Return the local port for each published port of a Service: the same number, plus 8000 below 1024.

    Raises:
        ValueError: the Service's annotation is malformed.

    """
    spec = service["spec"]
    if spec.get("type") != "LoadBalancer" or spec.get("loadBalancerClass"):
        return {}
    ports = [port["port"] for port in spec.get("ports") or () if (port.get("protocol") or "TCP") == "TCP"]
    annotation = (service["metadata"].get("annotations") or {}).get(PORTS_ANNOTATION)
    if annotation is None:
        return {port: port + PRIVILEGED_PORT_OFFSET * (port < FIRST_UNPRIVILEGED_PORT) for port in ports}
    chosen = {}
    for pair in filter(None, annotation.replace(" ", "").split(",")):
        port, _, local = (int(part) if part.isascii() and part.isdecimal() else 0 for part in pair[:16].partition(":"))
        if port not in ports or not FIRST_UNPRIVILEGED_PORT <= local <= 65535:
            raise ValueError(
                f"{PORTS_ANNOTATION}: {pair[:32]!r} is not PORT:LOCAL_PORT, with a TCP port of the Service and a local "
                "port from 1024 to 65535"
            )
        chosen[port] = local
    return chosen


@dataclass(frozen=True, slots=True)
class _Route:
    uid: str
    local_port: int
    address: str
    port: int


class LocalPortPublisher:
    """Publishes LoadBalancer Service ports on 127.0.0.1, with one TCP forwarder per port.

    ``far`` creates sockets in the network namespace that can reach cluster IPs.
    """

    def __init__(
        self, client: RestClient, node_name: str, reserved: Collection[int], far: SocketMaker = local_socket
    ) -> None:
        self._reserved = reserved
        self._far = far
        self._events = EventRecorder(client, "service-lb", host=node_name)
        self._services = SharedInformer(client, SERVICES, selection=Selection(fields="spec.type=LoadBalancer"))
        self._changed = asyncio.Event()
        self._forwarders: dict[_Route, PortForwarder] = {}
        self._problems: set[tuple[str, str]] = set()
        self._services.add_handler(EventHandler(self._wake, self._wake, self._wake))

    async def start(self, host: Host) -> None:
        host.spawn(self._services.run(), name="load balancers")
        host.spawn(self._events.run(), name="load balancer events")
        host.spawn(self._run(host), name="local ports")

    async def stop(self) -> None:
        while self._forwarders:
            await self._forwarders.popitem()[1].stop()

    def _wake(self, *_change: object) -> None:
        self._changed.set()

    async def _run(self, host: Host) -> None:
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
        problems: list[tuple[JSONObject, str]] = []
        wanted: dict[_Route, JSONObject] = {}
        for service in sorted(self._services.lister.list(), key=lambda found: found["metadata"]["creationTimestamp"]):
            try:
                wanted.update(dict.fromkeys(_routes(service), service))
            except ValueError as error:
                problems.append((service, str(error)))
        for route in self._forwarders.keys() - wanted.keys():
            await self._forwarders.pop(route).stop()
        for route, service in wanted.items():
            if route in self._forwarders:
                continue
            place = f"127.0.0.1:{route.local_port}"
            if cause := await self._publish(route, host):
                hint = f"choose another with the annotation {PORTS_ANNOTATION}"
                problems.append((service, f"port {route.port} cannot be published at {place}: {cause}; {hint}"))
            else:
                self._events.normal(service, PUBLISHED, f"port {route.port} is published at {place}")
        for service, message in problems:
            if (service["metadata"]["uid"], message) not in self._problems:
                self._events.warning(service, UNAVAILABLE, message)
        self._problems = {(service["metadata"]["uid"], message) for service, message in problems}

    async def _publish(self, route: _Route, host: Host) -> str:
        """Start forwarding a local port to its Service. Return why that failed, or "" on success."""
        if route.local_port in self._reserved:
            return "the port is reserved for the cluster's own systems"
        if len(self._forwarders) >= MAX_PUBLISHED_PORTS:
            return f"the limit of {MAX_PUBLISHED_PORTS} published ports is reached"
        forwarder = PortForwarder(
            "127.0.0.1", route.local_port, route.address, route.port, far=self._far, per_peer=MAX_CONNECTIONS
        )
        try:
            await forwarder.start(host)
        except OSError as error:
            return os.strerror(error.errno or 0).lower()
        self._forwarders[route] = forwarder
        return ""


def _routes(service: JSONMapping) -> Iterator[_Route]:
    address = service["spec"].get("clusterIP") or ""
    if is_ipv4(address):
        for port, local_port in local_ports(service).items():
            yield _Route(service["metadata"]["uid"], local_port, address, port)
