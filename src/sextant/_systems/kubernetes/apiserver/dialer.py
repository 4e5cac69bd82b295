"""The API server's one way to the hosts that objects name: webhooks, extension API servers, nodes and pods."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from ipaddress import ip_address
from urllib.parse import urlsplit

from sextant._shared.foundation.clock import Clock
from sextant._shared.kube.kinds.ip_families import Network
from sextant._shared.wire.http import pool
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Transport, TransportError
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.urls import is_ip_address


@dataclass(frozen=True, slots=True)
class ServiceEndpoint:
    """A ready endpoint of a Service in ``namespace``. ``pod`` is the name in its targetRef, if that is a pod."""

    host: str
    port: int
    namespace: str
    pod: str = ""


type EndpointSource = Callable[[], Awaitable[list[ServiceEndpoint]]]
"""Returns a Service's current endpoints, at least one, in the order in which to try them."""


@dataclass(slots=True)
class Dialer:
    kubelets: dict[str, Transport] = field(default_factory=dict)
    """In-process kubelet APIs, by node name."""
    networks: list[Network] = field(default_factory=list)
    """The ranges of simulated pods and nodes. They are not dialed, since a real machine may have the same address."""
    refuses_all: bool = False
    loopback_ports: dict[str, Callable[[int], int]] = field(default_factory=dict)
    """For each simulated pod that runs a local program, by address: maps its ports to ports of this machine."""
    tunnel: Callable[[EndpointSource], pool.Dialer] | None = None
    """On a machine with no route to the pods: returns the function that connects to one of a Service's endpoints."""
    webhook_tunnel: Callable[[str, int], pool.Dialer | None] | None = None
    """The same for the host and port of a webhook's URL. It returns None if the machine has a route to that host."""

    def connect(
        self,
        url: str,
        tls: ClientTLS | None,
        clock: Clock,
        limits: ClientLimits | None = None,
        host: str = "",
        endpoints: EndpointSource | None = None,
        *,
        is_webhook_url: bool = False,
    ) -> HttpClient:
        """Return a client for ``url``. If that is an endpoint of a Service, ``endpoints`` gives all of them."""
        if self.refuses_all:
            raise TransportError(f"{url} is not called: this API server makes no connections", sent=False)
        parts = urlsplit(url)
        if loopback_port := self.loopback_ports.get(parts.hostname or ""):
            port = loopback_port(parts.port or (443 if parts.scheme == "https" else 80))
            url, host = f"{parts.scheme}://127.0.0.1:{port}", host or parts.netloc
        dial = self.tunnel(endpoints) if self.tunnel and endpoints else None
        if is_webhook_url and self.webhook_tunnel:
            dial = self.webhook_tunnel(parts.hostname or "", parts.port or 443)
        return HttpClient(url, tls, clock=clock, limits=limits, host=host, _dial=dial)

    def refusal(self, host: str) -> str:
        """Return why the pod or node at ``host`` cannot be dialed, or ""."""
        is_simulated = is_ip_address(host) and any(ip_address(host) in network for network in self.networks)
        if (is_simulated and host not in self.loopback_ports) or self.refuses_all:
            return f"{host} belongs to a simulated pod or node, which accepts no connections"
        return ""
