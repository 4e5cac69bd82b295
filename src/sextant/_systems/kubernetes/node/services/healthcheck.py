"""The health check node ports of LoadBalancers with ``externalTrafficPolicy: Local``.

Each answers any request with 200 if this node has a ready endpoint of the Service, and otherwise with 503. Upstream
counterpart: kube-proxy's ``healthcheck.ServiceHealthServer``.
"""

import asyncio
import socket
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from http import HTTPStatus

import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.kinds.hostports import EVERY_ADDRESS, Claim, health_check_claim
from sextant._shared.wire.http.accept import bind_tcp
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import Limits
from sextant._systems.kubernetes.node.services.model import SERVICE_NAME_LABEL, is_ipv4, takes_traffic

FAILED = "FailedToStartServiceHealthcheck"
RETRY_SECONDS = 10.0


@dataclass(slots=True)
class _Check:
    service: JSONObject
    endpoints: int = 0
    is_removed: asyncio.Event = field(default_factory=asyncio.Event)


class HealthCheckServers:
    """Serves each Service's ``healthCheckNodePort`` on ``address``.

    ``is_honoured`` decides about the claim to the port, and ``is_proxy_healthy`` says whether the node's rules work.
    """

    def __init__(
        self,
        events: EventRecorder,
        node_name: str,
        is_honoured: Callable[[Claim], bool],
        is_proxy_healthy: Callable[[], bool],
        address: str = EVERY_ADDRESS,
    ) -> None:
        self._events = events
        self._node_name = node_name
        self._is_proxy_healthy = is_proxy_healthy
        self._is_honoured = is_honoured
        self._address = address
        self._checks: dict[int, _Check] = {}

    def sync(self, host: Host, services: Iterable[JSONObject], slices: Iterable[JSONObject]) -> None:
        """Open and close ports, and count each Service's endpoints. The servers end with ``host`` at the latest."""
        claims = ((service, health_check_claim(service)) for service in services)
        wanted = {claim.port: service for service, claim in claims if claim and self._is_honoured(claim)}
        for port in self._checks.keys() - wanted.keys():
            self._checks.pop(port).is_removed.set()
        addresses = _ready_addresses(slices, self._node_name) if wanted else {}
        for port, service in wanted.items():
            if port not in self._checks:
                self._checks[port] = _Check(service)
                host.spawn(self._serve(host, port, self._checks[port]), name=f"health check {port}")
            check = self._checks[port]
            check.service, check.endpoints = service, len(addresses.get(meta.key_of(service), ()))

    async def _serve(self, host: Host, port: int, check: _Check) -> None:
        async def answer(_request: Request) -> Response:
            return _response(check, is_proxy_healthy=self._is_proxy_healthy())

        if (sock := await self._bind(host, port, check)) is None:
            return
        listener = TCPListener(self._address, port, sock=sock, serves_every_user=True)
        server = HttpServer(answer, [listener], Limits(drain_seconds=0), host.clock, guard=None)
        async with StandaloneHost(f"health check {port}", host.clock) as own:
            try:
                await server.start(own)
                await check.is_removed.wait()
            finally:
                await server.stop()

    async def _bind(self, host: Host, port: int, check: _Check) -> socket.socket | None:
        """Bind the port as soon as it is free. Return None if the Service has given it up by then."""
        reported = ""
        while not check.is_removed.is_set():
            try:
                return await bind_tcp(TCPListener(self._address, port))
            except OSError as error:
                name = meta.key_of(check.service)
                message = (
                    f'node {self._node_name} failed to start healthcheck "{name}" on port {port}: {error.strerror}'
                )
            if message != reported:
                self._events.warning(check.service, FAILED, reported := message)
            await host.clock.sleep(RETRY_SECONDS)
        return None


def _ready_addresses(slices: Iterable[JSONObject], node_name: str) -> dict[str, set[str]]:
    """Return the addresses of each Service's ready endpoints on a node. Terminating ones do not count."""
    addresses: defaultdict[str, set[str]] = defaultdict(set)
    for endpoint_slice in slices:
        key = f"{meta.namespace(endpoint_slice)}/{meta.labels(endpoint_slice).get(SERVICE_NAME_LABEL)}"
        for endpoint in endpoint_slice.get("endpoints") or ():
            if endpoint.get("nodeName") == node_name and takes_traffic(endpoint) and endpoint_slice.get("ports"):
                addresses[key].update(filter(is_ipv4, endpoint["addresses"][:1]))
    return addresses


def _response(check: _Check, *, is_proxy_healthy: bool) -> Response:
    body = {
        "service": {"namespace": meta.namespace(check.service), "name": meta.name(check.service)},
        "localEndpoints": check.endpoints,
        "serviceProxyHealthy": is_proxy_healthy,
    }
    headers = [
        ("content-type", "application/json"),
        ("x-content-type-options", "nosniff"),
        ("x-load-balancing-endpoint-weight", str(check.endpoints)),
    ]
    status = HTTPStatus.OK if check.endpoints and is_proxy_healthy else HTTPStatus.SERVICE_UNAVAILABLE
    return Response(status.value, headers, orjson.dumps(body, option=orjson.OPT_INDENT_2).replace(b"  ", b"\t"))
