"""The kubelet API's HTTPS server, for the API server and metrics scrapers.

Upstream counterpart: kubelet's ``server``.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping
from urllib.parse import unquote

import msgspec
import orjson

from sextant._shared.cri.channels import CHANNEL_PROTOCOLS, V4, V4_BASE64, Subprotocol
from sextant._shared.cri.spdy_transports import FORWARD_PROTOCOL, TUNNEL_PROTOCOL, is_spdy
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.instruments import Meter
from sextant._shared.foundation.linux.conntrack import local_addresses
from sextant._shared.kube.client.reviews import ReviewClient
from sextant._shared.kube.kinds.flows import NodeRecord
from sextant._shared.wire.http.messages import (
    Reply,
    Request,
    Response,
)
from sextant._shared.wire.http.pages import health_page, metrics_page
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.node.config import KubeletTLS, NodeConfig
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from sextant._systems.kubernetes.node.flows.recorder import FlowRecorder
from sextant._systems.kubernetes.node.kubeletapi.access import ALLOWED_GROUP, ALLOWED_NAMES, authorize
from sextant._systems.kubernetes.node.kubeletapi.configz import configz
from sextant._systems.kubernetes.node.kubeletapi.podlogs import PodLogs, is_true
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError
from sextant._systems.kubernetes.node.kubeletapi.streaming import relay_spdy, relay_websocket
from sextant._systems.kubernetes.node.lifecycle.kept_files import KeptFiles
from sextant._systems.kubernetes.node.logs.good_runs import GoodRuns
from sextant._systems.kubernetes.node.runtime_metrics import RuntimeOperationMetrics
from sextant._systems.kubernetes.node.runtime_status import Container
from sextant._systems.kubernetes.node.usage.summary import METRICS, TEXT_FORMAT, StatsProvider

__all__ = ["ALLOWED_GROUP", "ALLOWED_NAMES", "PORT_FORWARD_PROTOCOLS", "KubeletServer"]

PORT_FORWARD_PROTOCOLS = (TUNNEL_PROTOCOL, V4, V4_BASE64, FORWARD_PROTOCOL)

logger = logging.getLogger("sextant.node.server")

type _Section = Callable[[Request, list[str]], Awaitable[Reply]]
"""Answers the paths that begin with one segment. It gets the other segments."""


class KubeletServer:
    """The kubelet API server: serves logs, exec, attach and port-forward for this node's pods."""

    def __init__(
        self,
        config: NodeConfig,
        cri: CRIClient,
        pods: Callable[[], list[JSONObject]],
        tls: KubeletTLS,
        measures: StatsProvider | None = None,
        reviews: ReviewClient | None = None,
        *,
        kept_files: KeptFiles | None = None,
        flows: FlowRecorder | None = None,
        good_runs: GoodRuns | None = None,
        sections: Mapping[str, _Section] | None = None,
    ) -> None:
        self._sections = {} if sections is None else sections
        self._flows = flows
        self._good_runs = good_runs
        self._kept_files = kept_files
        self._reviews = reviews
        self._config = config
        self._cri = cri
        self._pods = pods
        server_tls = ServerTLS(str(tls.cert_file), str(tls.key_file), str(tls.client_ca_file))
        places = dict.fromkeys((config.address, config.internal_ip))
        if config.internal_ip not in local_addresses() and len(places) > 1:
            logger.warning("the kubelet API is served at %s only: this machine has no %s", *places)
            del places[config.internal_ip]
        # No Host guard: every request is authenticated, and the API server passes its clients' Origin on.
        listeners = [TCPListener(place, config.kubelet_port, server_tls, serves_every_user=True) for place in places]
        self._server = HttpServer(self.handle, listeners, guard=None)
        self._slis = Meter()
        self._health = self._slis.gauge("kubernetes_healthcheck", "The last result of a health check.", "name", "type")
        self._checks = self._slis.counter(
            "kubernetes_healthchecks_total", "The results of all health checks.", "name", "status", "type"
        )
        self._host: Host | None = None
        self._logs: PodLogs | None = None
        self._measures = measures or StatsProvider(
            config, cri, pods, RuntimeOperationMetrics(SystemClock()), list, SystemClock()
        )

    @property
    def addresses(self) -> list[tuple[str, int] | str]:
        return self._server.addresses

    async def start(self, host: Host) -> None:
        self._host = host
        self._logs = PodLogs(self._cri, self._config.log_root, host, good_runs=self._good_runs)
        await self._server.start(host)

    async def stop(self) -> None:
        await self._server.stop()

    async def handle(self, request: Request) -> Reply:
        try:
            return await self._route(request)
        except RequestError as error:
            return Response(error.status, [("content-type", "text/plain")], f"{error}\n".encode())
        except CRIError as error:
            return Response(500, [("content-type", "text/plain")], f"{error}\n".encode())

    async def _route(self, request: Request) -> Reply:
        parts = [unquote(part) for part in request.path.strip("/").split("/")]
        if parts[0] == "healthz":
            return health_page(request.path, request.query(), {"ping": self._ping})
        await authorize(request, parts[0], self._config.name, self._reviews)
        match parts:
            case ["pods"]:
                body = {"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": self._pods()}
                return Response(200, [("content-type", "application/json")], orjson.dumps(body))
            case ["stats", "summary"]:
                is_brief = is_true(request.query(), "only_cpu_and_memory")
                summary = await self._measures.summary(only_cpu_and_memory=is_brief)
                return Response(200, [("content-type", "application/json")], orjson.dumps(summary))
            case ["configz"]:
                document = configz(self._config, self._measures.capacity)
                return Response(200, [("content-type", "application/json")], orjson.dumps(document))
            case ["metrics", "slis"]:
                return metrics_page(self._slis.lines())
            case ["metrics", *which] if "/".join(which) in METRICS:
                return Response(200, [("content-type", TEXT_FORMAT)], await self._measures.text("/".join(which)))
            case ["containerLogs", namespace, pod, container]:
                assert self._logs is not None
                return await self._logs.reply(request.query(), self._pod(namespace, pod), container)
            case [("exec" | "attach") as verb, namespace, pod, container]:
                return await self._stream(request, verb, self._pod(namespace, pod), container)
            case [("exec" | "attach") as verb, namespace, pod, _uid, container]:
                return await self._stream(request, verb, self._pod(namespace, pod), container)
            case ["portForward", namespace, pod, *_]:
                return await self._port_forward(request, self._pod(namespace, pod))
        return await self._route_extensions(request, parts)

    async def _route_extensions(self, request: Request, parts: list[str]) -> Reply:
        match parts:
            case ["flows"]:
                wanted = request.query().get("namespace", [""])[0]
                off = NodeRecord(problem="recording is off", is_off=True)
                record = await self._flows.report(wanted) if self._flows else off
                return Response(200, [("content-type", "application/json")], msgspec.json.encode(record))
            case [section, *rest] if section in self._sections:
                return await self._sections[section](request, rest)
            case ["keptFiles", namespace] if self._kept_files and request.method == "GET":
                body = {"items": await self._kept_files.holders(namespace)}
                return Response(200, [("content-type", "application/json")], orjson.dumps(body))
            case ["keptFiles", namespace, uid] if self._kept_files and request.method == "DELETE":
                await self._kept_files.discard(namespace, uid)
                return Response(200, [], b"")
        raise RequestError(404, f"404 page not found: {request.path}")

    def _ping(self) -> None:
        """The health check ``ping``, which passes whenever the server answers."""
        self._health.set(1, "ping", "healthz")
        self._checks.inc("ping", "success", "healthz")

    def _pod(self, namespace: str, name: str) -> JSONObject:
        for pod in self._pods():
            if (pod["metadata"]["namespace"], pod["metadata"]["name"]) == (namespace, name):
                return pod
        raise RequestError(404, f'pod "{name}" not found on node "{self._config.name}"')

    async def _run_of(self, pod: JSONObject, container: str) -> Container:
        run = (await self._cri.observe(pod["metadata"]["uid"])).latest(container)
        if run is None:
            raise RequestError(400, f'container "{container}" in pod "{pod["metadata"]["name"]}" not found')
        return run

    # ------------------------------------------------------------------------------------------------- exec and attach
    async def _stream(self, request: Request, verb: str, pod: JSONObject, container: str) -> Reply:
        run = await self._run_of(pod, container)
        if not run.is_running:
            raise RequestError(400, f'container "{container}" is not running')
        query = request.query()
        body: JSONObject = {
            "containerId": run.id,
            "tty": is_true(query, "tty"),
            "stdin": is_true(query, "input", "stdin"),
            "stdout": is_true(query, "output", "stdout"),
            "stderr": is_true(query, "error", "stderr") and not is_true(query, "tty"),
        }
        if verb == "exec":
            body["cmd"] = query.get("command", [])
        if is_spdy(request):
            return await relay_spdy(request, await self._cri.streaming_url(verb.title(), body))
        if not request.is_websocket:
            raise RequestError(400, f"{verb} needs SPDY/3.1 or a WebSocket with one of {', '.join(CHANNEL_PROTOCOLS)}")
        offered = request.websocket_protocols
        protocol = next(
            (protocol for protocol in offered if protocol in CHANNEL_PROTOCOLS), "" if not offered else None
        )
        if protocol is None:
            raise RequestError(400, f"no known subprotocol in {offered} (known: {', '.join(CHANNEL_PROTOCOLS)})")
        dialect = Subprotocol(protocol)
        url = await self._cri.streaming_url(verb.title(), body)
        translations = (dialect.to_runtime, dialect.to_client)
        return await relay_websocket(
            url, protocol, dialect.runtime_protocol, *translations, answers_close=request.answers_close
        )

    # ----------------------------------------------------------------------------------------------------- port-forward
    async def _port_forward(self, request: Request, pod: JSONObject) -> Reply:
        observed = await self._cri.observe(pod["metadata"]["uid"])
        sandbox = observed.sandbox
        if sandbox is None or not sandbox.is_ready:
            raise RequestError(400, f'pod "{pod["metadata"]["name"]}" has no running sandbox')
        protocol = next(
            (
                websocket_protocol
                for websocket_protocol in request.websocket_protocols
                if websocket_protocol in PORT_FORWARD_PROTOCOLS
            ),
            "",
        )
        names_none = request.is_websocket and not request.websocket_protocols
        if not (protocol or names_none or is_spdy(request)):
            raise RequestError(400, f"port-forward needs SPDY/3.1 or a WebSocket with one of {PORT_FORWARD_PROTOCOLS}")
        ports = [int(port) for port in ",".join(request.query().get("port", [])).split(",") if port.isdigit()]
        url = await self._cri.streaming_url("PortForward", {"podSandboxId": sandbox.id, "port": ports})
        if is_spdy(request) or protocol == TUNNEL_PROTOCOL:
            return await relay_spdy(request, url)
        dialect = Subprotocol(protocol or V4)
        return await relay_websocket(url, protocol, V4, dialect.to_runtime, dialect.to_client)
