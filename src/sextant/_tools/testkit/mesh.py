"""A test mesh with real Envoy proxies on loopback, which needs no cluster, containers or root.

::

    async with LocalMesh() as mesh:
        await mesh.service("reviews", "v1", "v2")
        await mesh.apply(Path("routes.yaml").read_text())
        assert (await mesh.get("http://reviews/", {"end-user": "jason"})).workload == "reviews-v2"
"""

import asyncio
import secrets
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final, Self
from urllib.parse import urlsplit

import orjson

from sextant._shared.foundation.clock import SystemClock, timeout
from sextant._shared.foundation.component import Component
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.grpc.server import GrpcServer
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Handler, Headers, Reply, Request, Response, TransportError
from sextant._shared.wire.http.server import HttpServer
from sextant._shared.wire.tls import ClientTLS, ServerTLS
from sextant._systems.mesh.ca.authority import DAY, Authority
from sextant._systems.mesh.ca.identity import Authenticator, Identity
from sextant._systems.mesh.ca.issuer import Issuer
from sextant._systems.mesh.debug.explain import Explanation, RequestToExplain, explain
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.generate.envoy import address
from sextant._systems.mesh.inject.bootstrap import bootstrap
from sextant._systems.mesh.inject.image import find_envoy
from sextant._systems.mesh.model.config import PROXY_CONTAINER
from sextant._systems.mesh.model.endpoints import TLS_MODE
from sextant._systems.mesh.model.patches import Patch
from sextant._systems.mesh.model.push_context import SERVICE_NAME, Key, World
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, LOOPBACK, ROUTER, SIDECAR
from sextant._systems.mesh.server.basic_auth import CHECK, BasicAuthService
from sextant._systems.mesh.server.control import PushController
from sextant._systems.mesh.server.load_reports import STREAM_LOAD_STATS, Traffic
from sextant._systems.mesh.sources.cluster import follow_settings
from sextant._systems.mesh.sources.files import apply, configs_of, withdraw
from sextant._systems.mesh.sources.jwks import JwksResolver
from sextant._systems.mesh.sources.wasm import WasmFetcher
from sextant._tools.testkit.ports import free_port

PATIENCE_SECONDS: Final = 45.0
_CLOCK: Final = SystemClock()


class MeshError(SextantError):
    """The manifests are invalid, or Envoy rejected the generated configuration."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The response to a request through the test mesh.

    If a workload served it, it includes that workload's name and the path and headers that the workload received.
    """

    status: int
    headers: Headers
    body: bytes
    workload: str = ""
    path: str = ""
    received: Mapping[str, str] = field(default_factory=dict)


class _Tokens(Authenticator):
    def __init__(self) -> None:
        super().__init__()
        self.known: dict[str, Identity] = {}

    async def review(self, token: str) -> Identity:
        if token not in self.known:
            raise GrpcError(Status.UNAUTHENTICATED, "unknown token")
        return self.known[token]


class LocalMesh:
    """A test mesh with echo workloads. The headers ``x-status`` and ``x-delay`` (seconds) make them fail or wait."""

    def __init__(
        self, namespace: str = "default", patches: Sequence[Patch] = (), certificate_seconds: float = DAY
    ) -> None:
        self._namespace = namespace
        self._world, self._tokens, self._stack = World(), _Tokens(), AsyncExitStack()
        issuer = Issuer(self._world, Authority.create("cluster.local", _CLOCK.now()), self._tokens, certificate_seconds)
        self.control = PushController(self._world, issuer, patches)
        self.arrivals: list[str] = []
        """The workload that received each request since ``apply``, including mirrored and retried requests."""
        self.addresses: dict[str, tuple[str, int]] = {}
        """The listening address of each workload, of each ``GATEWAY:PORT``, and of ``xds``."""
        self._clients: dict[str, int] = {}
        self._proxies: dict[str, asyncio.subprocess.Process] = {}
        self._applied: set[Key] = set()

    async def __aenter__(self) -> Self:
        self._directory = Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="mesh-")))
        self._host = await self._stack.enter_async_context(StandaloneHost("mesh"))
        services = self.control.discovery.services()
        services.unary(CHECK, BasicAuthService(self._world).check)
        services.stream_stream(STREAM_LOAD_STATS, Traffic(self.control).stream)
        self.control.observers.append(JwksResolver(self._world, self.control.changed, self._host).review)
        self.control.observers.append(WasmFetcher(self._world, self.control.changed, self._host).review)
        self.control.is_synced = True
        await self._start(self.control)
        server = GrpcServer(services, [TCPListener()], handler=self.control.discovery.poll, guard=None)
        self.addresses["xds"] = await self._listen(server)
        return self

    async def __aexit__(self, *_: object) -> None:
        for process in self._proxies.values():
            if process.returncode is None:
                process.kill()
            await process.wait()
        await self._stack.aclose()

    async def service(
        self,
        name: str,
        *versions: str,
        port: int = 80,
        protocol: str = "http",
        sidecar: bool = False,
        handler: Handler | None = None,
        tls: ServerTLS | None = None,
    ) -> None:
        """Add a Service on ``port`` with a workload ``NAME-VERSION`` for each version, by default ``v1``.

        ``protocol`` is the port's name, from which the mesh infers its protocol. The workloads echo requests unless an
        HTTP ``handler`` is given, and serve TLS with ``tls``. With ``sidecar``, each gets an Envoy sidecar, without
        which mesh policies are not enforced on it.
        """
        self._add("Service", name, spec={"selector": {"app": name}, "ports": [{"name": protocol, "port": port}]})
        for version in versions or ("v1",):
            pod, labels = f"{name}-{version}", {"app": name, "version": version}
            host, target = await self._listen(
                HttpServer(handler or partial(self._echo, pod), [TCPListener(tls=tls)], guard=None)
            )
            if sidecar:
                endpoint, host, target = f"{host}:{target}", f"127.0.1.{len(self._proxies) + 1}", free_port()
                ingress = [{"port": {"number": target, "protocol": protocol}, "defaultEndpoint": endpoint}]
                self._add("Sidecar", pod, spec={"workloadSelector": {"labels": labels}, "ingress": ingress})
                await self._proxy(SIDECAR, pod, name, labels | {TLS_MODE: "istio"}, host)
            else:
                self._add("Pod", pod, {"labels": labels})
            self.addresses[pod] = host, target
            endpoints = [{"addresses": [host], "targetRef": {"kind": "Pod", "name": pod}}]
            self._add(
                "EndpointSlice",
                pod,
                {"labels": {SERVICE_NAME: name}},
                endpoints=endpoints,
                ports=[{"name": protocol, "port": target}],
            )
        await self.settle()

    async def gateway(self, name: str = "ingressgateway", ports: Sequence[int] = (80, 443)) -> None:
        """Start a gateway Envoy. It serves the Gateway ``name`` and the Istio Gateways that select ``istio: NAME``."""
        targets = {port: free_port() for port in ports}
        self.addresses |= {f"{name}:{port}": (LOOPBACK, target) for port, target in targets.items()}
        mapped = [{"name": f"port-{port}", "port": port, "targetPort": target} for port, target in targets.items()]
        self._add("Service", f"{name}-istio", spec={"selector": {"istio": name}, "ports": mapped})
        await self._proxy(ROUTER, name, name, {"istio": name, GATEWAY_NAME: name})

    async def apply(self, *manifests: str | JSONObject) -> None:
        """Replace the applied manifests with these, and wait until every proxy uses the new configuration.

        Raises:
            MeshError: the control plane or a proxy rejects them.

        """
        documents = [
            document
            for manifest in manifests
            for document in (yamlio.load_all(manifest) if isinstance(manifest, str) else [manifest])
        ]
        configs = list(configs_of(documents, self._namespace))
        for key in self._applied:
            withdraw(self._world, key)
        self._applied = {config.key for config in configs}
        if refusals := apply(self._world, configs):
            raise MeshError("\n".join(refusals))
        follow_settings(self._world)
        await self.settle()
        self.arrivals.clear()

    async def settle(self) -> None:
        """Wait until every proxy has applied its current configuration."""
        for kind in ("Pod", "EndpointSlice"):
            self.control.changed(kind)
        async with timeout(_CLOCK, PATIENCE_SECONDS):
            while not self.control.failures and not (
                self.control.is_settled and all([await self._is_warm(name) for name in self._proxies])
            ):
                await _CLOCK.sleep(0.01)
        refused = {reason: None for client in self.control.discovery.rejecting for reason in client.rejected.values()}
        if reasons := [*self.control.failures.values(), *refused]:
            raise MeshError("\n".join(reasons))

    async def get(
        self,
        url: str,
        headers: Mapping[str, str] | None = None,
        *,
        source: str = "client",
        method: str = "GET",
        tls: ClientTLS | None = None,
    ) -> Answer:
        """Send a request through the mesh and return the response.

        ``source`` names a gateway to send it to, or else a client app, whose sidecar is started on first use.
        """
        parts = urlsplit(url)
        if source not in self._proxies:
            await self._proxy(SIDECAR, source, source, {"app": source})
        port = self._clients.get(source) or self.addresses[f"{source}:{parts.port or (443 if tls else 80)}"][1]
        client = HttpClient(f"{parts.scheme}://{LOOPBACK}:{port}", tls, host=parts.netloc)
        try:
            response = await client.request(
                method, f"{parts.path or '/'}?{parts.query}".rstrip("?"), headers=(headers or {}).items()
            )
        finally:
            await client.close()
        return Answer(
            response.status, response.headers, response.body, **orjson.loads(response.headers.get("x-echo", "{}"))
        )

    def explain(
        self, url: str, headers: Mapping[str, str] | None = None, *, source: str = "client", method: str = "GET"
    ) -> Explanation:
        """Explain how the mesh routes a request to ``url`` from ``source``, a gateway or client app.

        Send the request with ``get`` first.
        """
        question = RequestToExplain(url, source, self._namespace, method, headers or {})
        return explain(self._world, lambda proxy: snapshot_for(self._world, proxy, self.control.patches), question)

    async def _start(self, component: Component) -> None:
        self._stack.push_async_callback(component.stop)
        await component.start(self._host)

    async def _listen(self, server: HttpServer) -> tuple[str, int]:
        await self._start(server)
        return LOOPBACK, int(server.addresses[0][1])

    def _add(self, kind: str, name: str, meta: JSONObject | None = None, **fields: Any) -> None:
        if refusals := apply(
            self._world,
            configs_of([{"kind": kind, "metadata": {"name": name, **(meta or {})}, **fields}], self._namespace),
        ):
            raise MeshError("\n".join(refusals))

    async def _echo(self, workload: str, request: Request) -> Reply:
        self.arrivals.append(workload)
        await _CLOCK.sleep(float(request.headers.get("x-delay", "0")))
        received = {name: ",".join(request.headers.get_all(name)) for name, _ in request.headers}
        echo = orjson.dumps(
            {"workload": workload, "path": f"{request.path}?{request.raw_query}".rstrip("?"), "received": received}
        )
        return Response(int(request.headers.get("x-status", "200")), [("x-echo", echo.decode())], workload.encode())

    async def _proxy(self, kind: str, pod: str, account: str, labels: Mapping[str, str], host: str = LOOPBACK) -> None:
        spec = {"serviceAccountName": account, "containers": [{"name": PROXY_CONTAINER}]}
        self._add("Pod", pod, {"labels": labels}, spec=spec, status={"podIP": "" if host == LOOPBACK else host})
        metadata, token = {"INTERCEPTION_MODE": "NONE", "BIND_ADDRESS": host}, secrets.token_hex()
        if kind == SIDECAR:
            self._clients[pod] = free_port()
            metadata["HTTP_PROXY_PORT"] = str(self._clients[pod])
        self._tokens.known[token] = Identity(self._namespace, account, pod)
        node = {
            "id": f"{kind}~{host}~{pod}.{self._namespace}~{self._namespace}.svc.cluster.local",
            "cluster": account,
            "metadata": metadata,
        }
        file = self._directory / f"{pod}.json"
        file.write_bytes(
            orjson.dumps(
                bootstrap(
                    node,
                    f"{LOOPBACK}:{self.addresses['xds'][1]}",
                    address(f"unix://{self._directory / pod}", 0),
                    token=token,
                )
            )
        )
        flags = ("--disable-hot-restart", "--concurrency", "1", "--drain-time-s", "0", "--log-level", "error")
        self._proxies[pod] = await asyncio.create_subprocess_exec(find_envoy(), "-c", file, *flags)
        await self.settle()

    async def _is_warm(self, name: str) -> bool:
        """Whether the Envoy ``name`` has applied its configuration: nothing is warming and no listener is draining.

        A draining listener without connections does not count.
        """
        if (code := self._proxies[name].returncode) is not None:
            raise MeshError(f"the Envoy of {name} has ended with code {code}")
        admin = HttpClient(f"unix://{self._directory / name}")
        try:
            response = await admin.request("GET", "/stats?filter=_manager.*(warming|draining|workers_started)")
        except TransportError:
            return False
        finally:
            await admin.close()
        return [line for line in response.body.splitlines() if not line.endswith(b": 0")] == [
            b"listener_manager.workers_started: 1"
        ]
