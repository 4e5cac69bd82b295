"""The mesh's HTTP monitoring port.

Readiness and metrics are open to all clients. The web page, ``/debug`` and the proxy image are served only to clients
on this machine.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from sextant import __version__
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.exposition import family
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import DEEPEST, is_nested_deeper
from sextant._shared.wire.http.host_guard import is_local_host
from sextant._shared.wire.http.messages import Handler, Reply, Request, Response
from sextant._shared.wire.http.pages import StatusPages, not_found, text_page
from sextant._shared.wire.web.assets import asset
from sextant._systems.mesh.ca.identity import is_local
from sextant._systems.mesh.debug import page
from sextant._systems.mesh.debug.dumps import VIEWS, public_document, sync_status
from sextant._systems.mesh.debug.explain import Explanation, RequestToExplain, Step, explain
from sextant._systems.mesh.debug.matching import ExplainError
from sextant._systems.mesh.debug.plan import Plan, plan
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.inject.pods import InjectionConfig, inject_manifest, injection_inputs
from sextant._systems.mesh.model.endpoints import endpoints_of
from sextant._systems.mesh.model.kinds import CUSTOM_KINDS
from sextant._systems.mesh.model.patches import Patch
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import services_in
from sextant._systems.mesh.model.workloads import PROXYLESS, Workload, proxy_name
from sextant._systems.mesh.server.control import PushController
from sextant._systems.mesh.server.load_reports import Traffic
from sextant._systems.mesh.sources.files import configs_of
from sextant._systems.mesh.validation.analyzers import analyze
from sextant._systems.mesh.xds.resources import Snapshot

MAX_BODY_BYTES: Final = 16 << 20
"""The request body limit for debug endpoints that accept manifests, which are processed in a thread."""
MAX_QUESTION_BYTES: Final = 256 << 10
"""The request body limit for debug endpoints that read the live configuration on the event loop."""
_TOO_DEEP: Final = f"the request is nested deeper than {DEEPEST} levels\n"
_POLICY: Final = "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"


type _View = Callable[[JSONObject], object]


class _Manifests(msgspec.Struct):
    documents: list[dict[str, Any]]
    namespace: str = "default"
    delete: bool = False


class Monitoring:
    """The handler of the monitoring port. It is read-only and never shows private keys."""

    def __init__(
        self, control: PushController, traffic: Traffic, installation: InjectionConfig, registry: Handler
    ) -> None:
        self._control = control
        self._world = world = control.world
        self._traffic = traffic
        self._registry = registry
        self._status = StatusPages(
            {"synced": lambda: None if control.is_synced else "objects are being read"}, self._metrics
        )
        self._working = asyncio.Lock()
        self._detached: dict[str, Callable[[], _View]] = {
            "plan": lambda: partial(_plan, world.copy(), self._workloads(), control.patches),
            "inject": lambda: partial(_inject, injection_inputs(world), installation),
        }
        self._debug: dict[str, _View] = {
            "": lambda _: [f"/debug/{name}" for name in (*self._debug, *self._detached) if name],
            "syncz": lambda _: self._proxies(),
            "registryz": lambda _: self._services(),
            "endpointz": lambda _: {
                service.hostname: [endpoints._asdict() for endpoints in endpoints_of(world, service)]
                for service in services_in(world, "")
            },
            "configz": lambda _: self._configs(),
            "mesh": lambda _: world.settings,
            "traffic": lambda _: self._edges(),
            "config_dump": self._config_dump,
            "explain": lambda asked: self._explain(msgspec.convert(asked, RequestToExplain)),
        }

    async def __call__(self, request: Request) -> Reply:
        section, _, name = request.path.strip("/").partition("/")
        if section == "version":
            return text_page(200, __version__)
        if section not in ("", "debug", "v2", "page.css", "assets", "ready"):
            return await self._status(request)
        # These stay private also where the port is opened to probes and scrapers, and the server's guard is off.
        if section != "ready" and not (
            is_local(request.peer) and is_local_host(request.headers.get("host", "localhost"))
        ):
            return text_page(403, "this is served to localhost only\n")
        if section == "v2":
            return await self._registry(request)
        if not self._control.is_synced:
            return text_page(503, "the mesh is still reading its objects\n")
        asked = {key: values[0] for key, values in request.query().items()}
        if section == "debug":
            return await self._show(name, asked, request)
        if section in ("page.css", "assets"):
            return asset(Path(__file__).parents[1] / "assets", name or section, request) or not_found()
        return Response() if section == "ready" else self._page(asked)

    async def _show(self, name: str, query: JSONObject, request: Request) -> Response:
        if name in self._debug:
            return _answer(self._debug[name], query, await request.body(MAX_QUESTION_BYTES))
        if name not in self._detached:
            return not_found()
        body = await request.body(MAX_BODY_BYTES)
        async with self._working:  # one copy of the configuration at a time
            return await asyncio.to_thread(_answer, self._detached[name](), query, body)

    def _metrics(self) -> list[str]:
        return [
            *family("pilot_xds", "gauge", "Connected proxies.", len(self._control.discovery.clients)),
            *family("pilot_services", "gauge", "Known services.", len(services_in(self._world, ""))),
            *family("pilot_total_rejected_configs", "gauge", "Invalid objects.", len(self._world.rejected)),
            *self._control.meter.lines(),
        ]

    def _proxies(self) -> list[JSONObject]:
        discovery, failures = self._control.discovery, self._control.failures
        found = (
            sync_status(client, discovery.groups[group], failures.get(group, ""))
            for group, clients in discovery.members.items()
            for client in clients
        )
        return sorted(found, key=lambda one: one["proxy"])

    def _services(self) -> list[JSONObject]:
        return [
            {
                "hostname": one.hostname,
                "addresses": one.addresses,
                "ports": [{"name": port.name, "port": port.number, "protocol": port.protocol} for port in one.ports],
                "endpoints": len(endpoints_of(self._world, one)),
                "sidecars": sum(endpoint.has_proxy for endpoint in endpoints_of(self._world, one)),
            }
            for one in sorted(services_in(self._world, ""), key=lambda one: one.hostname)
        ]

    def _configs(self) -> list[JSONObject]:
        return [
            {
                "apiVersion": resource.api_version,
                "kind": resource.kind,
                "metadata": {"name": config.name, "namespace": config.namespace},
                "spec": config.spec,
            }
            for kind, resource in CUSTOM_KINDS.items()
            for config in self._world.all(kind)
        ]

    def _edges(self) -> list[JSONObject]:
        errors = self._traffic.errors
        return [
            {"source": edge[0], "destination": edge[1], "requests": count, "errors": errors[edge]}
            for edge, count in self._traffic.requests.most_common()
        ]

    def _explain(self, question: RequestToExplain) -> Explanation:
        # An anonymous client may claim any pod's name, so an authenticated one overrides it.
        groups = sorted(self._workloads().items(), key=lambda group: group[0].is_authenticated)
        connected = {name: workload for workload, names in groups if workload.type != PROXYLESS for name in names}
        return explain(self._world, self._served, question, connected)

    def _served(self, workload: Workload) -> Snapshot:
        """Return the snapshot that a workload's connected proxies have, or else the one that a new proxy would get."""
        for group in self._control.discovery.members:
            live = self._control.workloads[group]
            bare = replace(live, reports_metrics=False, has_agent=False, is_authenticated=False, may_read_secrets=False)
            if workload in (live, bare):
                return self._control.discovery.groups[group].served
        return snapshot_for(self._world, workload, self._control.patches)

    def _config_dump(self, asked: JSONObject) -> JSONObject:
        name, namespace = str(asked.get("proxyID", "")).rpartition("/")[2], asked.get("namespace", "default")
        for group, clients in self._control.discovery.members.items():
            workload = self._control.workloads[group]
            pods = [proxy_name(client.node).rpartition(".")[0] for client in clients]
            names = {f"{alias}.{workload.namespace}" for alias in (*pods, workload.name, pods[0].rsplit("-", 2)[0])}
            if names & {name, f"{name}.{namespace}"}:
                served = self._control.discovery.groups[group].served
                return {
                    key: [public_document(one) for _, one in sorted(served[view.type_url].resources.items())]
                    for key, view in VIEWS.items()
                }
        raise ExplainError(f"no proxy {name!r} is connected in namespace {namespace}")

    def _workloads(self) -> dict[Workload, list[str]]:
        return {
            self._control.workloads[group]: [proxy_name(client.node) for client in clients]
            for group, clients in self._control.discovery.members.items()
        }

    def _page(self, asked: Mapping[str, str]) -> Response:
        name, _, value = asked.get("header", "").partition(":")
        question = RequestToExplain(
            asked.get("url", ""), asked.get("source", ""), headers={name.strip(): value.strip()}
        )
        try:
            steps = self._explain(question).steps if question.url else []
        except SextantError as error:
            steps = [Step("Error", str(error))]
        findings = [(one.level, one.code, config.origin, one.message) for config, one in analyze(self._world)]
        text = page.render(self._services(), self._proxies(), self._edges(), findings, asked, steps)
        return Response(
            200, [("content-type", "text/html; charset=utf-8"), ("content-security-policy", _POLICY)], text.encode()
        )


def _answer(view: _View, query: JSONObject, body: bytes) -> Response:
    try:
        asked = msgspec.json.decode(body, type=dict[str, Any]) if body else query
        if is_nested_deeper(asked):
            return text_page(400, _TOO_DEEP)
        answer = view(asked)
    except (SextantError, msgspec.DecodeError) as error:
        return text_page(400, f"{error}\n")
    except RecursionError:
        return text_page(400, _TOO_DEEP)
    return Response(200, [("content-type", "application/json")], msgspec.json.encode(answer))


def _plan(world: World, proxies: Mapping[Workload, list[str]], patches: tuple[Patch, ...], body: JSONObject) -> Plan:
    asked = msgspec.convert(body, _Manifests)
    configs = list(configs_of(asked.documents, asked.namespace))
    imagined = {Workload(namespace=asked.namespace): [f"any sidecar in {asked.namespace}"]}
    return plan(world, proxies or imagined, patches, configs, delete=asked.delete)


def _inject(world: World, installation: InjectionConfig, body: JSONObject) -> list[JSONObject]:
    asked = msgspec.convert(body, _Manifests)
    return [inject_manifest(world, installation, document, asked.namespace) for document in asked.documents]
