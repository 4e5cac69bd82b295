"""The standalone store server: the embedded engine behind etcd's API, with gRPC and JSON on one port."""

from collections.abc import Sequence
from functools import partial
from urllib.parse import urlsplit

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.exposition import family
from sextant._shared.wire.grpc import GRPC_LIMITS, Services
from sextant._shared.wire.http.host_guard import HostGuard, is_local_host, is_local_origin
from sextant._shared.wire.http.observer import Traffic
from sextant._shared.wire.http.server import HttpServer, TCPListener, UnixListener
from sextant._systems.etcd.auth.access import TOKEN_SECONDS
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.etcd.etcd_api.context import ApiContext
from sextant._systems.etcd.etcd_api.grpc_services import GrpcServices
from sextant._systems.etcd.etcd_api.methods import Methods
from sextant._systems.etcd.gateway import Gateway

type Listeners = Sequence[TCPListener | UnixListener]
# etcd's. Nothing listens there, but clients expect every member to have one.
_DEFAULT_PEER_URL = "http://localhost:2380"


class StoreServer:
    """The standalone etcd-compatible server: the store engine and its API as one component.

    The engine opens before the first request and closes after the last. ``monitoring`` listeners serve only health and
    metrics. ``advertised`` are the client URLs to report, and ``peers`` the peer URLs. ``origins`` are allowed by CORS
    on the JSON API; None is etcd's default of all origins, which on loopback means local pages.
    """

    def __init__(
        self,
        engine: EmbeddedEngine,
        listeners: Listeners,
        *,
        monitoring: Listeners = (),
        name: str = "sextant",
        advertised: Sequence[str] = (),
        token_seconds: float = TOKEN_SECONDS,
        peers: Sequence[str] = (),
        origins: Sequence[str] | None = None,
    ) -> None:
        self._peers = peers
        self._origins = origins
        self._engine = engine
        self._listeners = listeners
        self._monitoring = monitoring
        self._name = name
        self._advertised = advertised
        self._token_seconds = token_seconds
        self._servers: list[HttpServer] = []

    @property
    def addresses(self) -> list[tuple[str, int] | str]:
        """The listening addresses once started: those of the API, then those for monitoring."""
        if not self._servers:
            raise SextantError("the store server has not been started")
        return [address for server in self._servers for address in server.addresses]

    async def start(self, host: Host) -> None:
        await self._engine.start(host)
        try:
            await self._serve(host)
        except BaseException:
            await self.stop()
            raise

    def _host_guard(self) -> HostGuard | None:
        """Return the Host and Origin check against DNS rebinding, or None if the server advertises a non-local name."""
        if not all(is_local_host(urlsplit(url).netloc or "localhost") for url in self._advertised):
            return None
        origins = self._origins
        return HostGuard(is_local_origin if origins is None else lambda origin: "*" in origins or origin in origins)

    async def _serve(self, host: Host) -> None:
        api = ApiContext.over(self._engine, host, self._token_seconds)
        api.name = self._name
        methods = Methods(api)
        api.peer_urls += self._peers or [_DEFAULT_PEER_URL]
        gateway = Gateway(methods, ("*",) if self._origins is None else self._origins)
        streams, guard = GrpcServices(methods).services, self._host_guard()
        http = HttpServer(gateway.handle, self._listeners, GRPC_LIMITS, host.clock, streams=streams, guard=guard)
        api.exposition += [
            streams.exposition,
            partial(_requests, streams),
            http.stats.exposition,
            partial(_traffic, http.stats.h2_traffic),
        ]
        await self._begin(http, host)
        if self._monitoring:
            await self._begin(HttpServer(gateway.handle_page, self._monitoring, clock=host.clock), host)
        urls = [_url(address, listener) for address, listener in zip(http.addresses, self._listeners, strict=True)]
        api.client_urls += self._advertised or urls
        host.logger.info("serving etcd's API", extra={"addresses": urls})

    async def _begin(self, server: HttpServer, host: Host) -> None:
        await server.start(host)
        self._servers.append(server)

    async def stop(self) -> None:
        for server in reversed(self._servers):
            await server.stop()
        await self._engine.stop()


def _requests(streams: Services) -> list[str]:
    """Return etcd's metric of client requests, unary and streaming, as lines of the Prometheus text format.

    The counts come from the gRPC services ``streams``. The client's API version is not tracked.
    """
    started = [line for line in streams.exposition() if line.startswith("grpc_server_started_total{")]
    counts = {"stream": 0, "unary": 0}
    for line in started:
        counts["unary" if 'grpc_type="unary"' in line else "stream"] += int(line.rpartition(" ")[2])
    samples = [f'{{client_api_version="unknown",type="{kind}"}} {count}' for kind, count in counts.items()]
    return family("etcd_server_client_requests_total", "counter", "Calls begun.", *samples)


def _traffic(traffic: Traffic) -> list[str]:
    return [
        *family("etcd_network_client_grpc_received_bytes_total", "counter", "From gRPC clients.", traffic.received),
        *family("etcd_network_client_grpc_sent_bytes_total", "counter", "To gRPC clients.", traffic.sent),
    ]


def _url(address: tuple[str, int] | str, listener: TCPListener | UnixListener) -> str:
    if isinstance(address, str):
        return f"unix://{address}"
    host, port = address
    scheme = "https" if isinstance(listener, TCPListener) and listener.tls is not None else "http"
    return f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}"
