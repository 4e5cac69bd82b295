"""Builds the metrics server's HTTP router."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final, NoReturn
from urllib.parse import urlsplit

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.exposition import family
from sextant._shared.foundation.instruments import Meter
from sextant._shared.promlib.config.encode import dump
from sextant._shared.promlib.scrape.manager import ScrapeManager
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._systems.prometheus.config.document import Config
from sextant._systems.prometheus.config.sections import Otlp
from sextant._systems.prometheus.config_loader import query_budget
from sextant._systems.prometheus.flags import Flags
from sextant._systems.prometheus.model.storage import Queryable
from sextant._systems.prometheus.notifier.manager import Notifier
from sextant._systems.prometheus.promql import Engine
from sextant._systems.prometheus.querycost import Budget, CostEstimator
from sextant._systems.prometheus.querylog import QueryLog
from sextant._systems.prometheus.remote.fanout import FanoutStorage
from sextant._systems.prometheus.remote.read_handler import ReadHandler
from sextant._systems.prometheus.remote.write_handler import WriteReceiver
from sextant._systems.prometheus.remote.write_storage import WriteStorage
from sextant._systems.prometheus.rules.manager import RuleManager
from sextant._systems.prometheus.tsdb.core.querier import CachedQuerier
from sextant._systems.prometheus.tsdb.storage import Storage
from sextant._systems.prometheus.web.features import features
from sextant._systems.prometheus.web.federation.handler import Federation
from sextant._systems.prometheus.web.form import Form
from sextant._systems.prometheus.web.notifications import Notifications
from sextant._systems.prometheus.web.openapi import openapi
from sextant._systems.prometheus.web.pages import Pages
from sextant._systems.prometheus.web.queries import Exemplars, QueryEndpoints
from sextant._systems.prometheus.web.responses import Answer, ApiError, ErrorType
from sextant._systems.prometheus.web.router import API, BOTH, READ, WRITE, Endpoint, Handler, WebRouter
from sextant._systems.prometheus.web.search import SUBJECTS, Search
from sextant._systems.prometheus.web.self_metrics import as_documents, own_metrics
from sextant._systems.prometheus.web.series import Series
from sextant._systems.prometheus.web.state import Alerting, Targets
from sextant._systems.prometheus.web.status import Administration, Runtime, Status, build_info

if TYPE_CHECKING:
    from sextant._systems.prometheus.remote.otlp import handler as otlp_handler
else:
    otlp_handler = DeferredModule("sextant._systems.prometheus.remote.otlp.handler")

_LOCAL: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_NEED_STORAGE: Final = (
    "query",
    "explain_",
    "format_",
    "parse_",
    "label",
    "series",
    "alert",
    "rules",
    "status/tsdb",
    "admin",
)
"""Prefixes of the API paths that are unavailable in agent mode."""


@dataclass(frozen=True, slots=True)
class WebDependencies:
    """The components and callbacks that the HTTP handlers use."""

    flags: Flags
    runtime: Runtime
    clock: Clock
    storage: Storage
    heard: FanoutStorage
    source: Queryable
    engine: Callable[[], Engine]
    scrapes: ScrapeManager
    rules: RuleManager
    notifier: Notifier
    writers: WriteStorage
    config: Callable[[], Config | None]
    external_url: str
    reload: Callable[[], Awaitable[None]]
    quit: Callable[[], None]
    query_log: QueryLog
    notifications: Notifications
    cluster: Handler | None
    meter: Meter = field(default_factory=Meter, compare=False)

    def budget(self) -> Budget:
        return query_budget(self.flags, self.config())

    def estimate(self) -> CostEstimator:
        return CostEstimator(self.source, float((self.config() or Config()).global_.scrape_interval))

    def external_labels(self) -> Mapping[str, str]:
        config = self.config()
        return config.global_.external_labels if config else {}

    def own_metrics(self) -> str:
        lines = own_metrics(self.runtime, self.storage, self.scrapes, self.rules, self.notifier, self.writers)
        limit = self.flags.number("query.max-concurrency")
        lines += family("prometheus_engine_queries_concurrent_max", "gauge", "Queries that may run at once.", limit)
        lines += family("prometheus_ready", "gauge", "Whether queries are served.", self.is_ready())
        return "\n".join([*lines, *self.meter.lines(), *self.query_log.lines(self.clock), ""])

    def is_ready(self) -> bool:
        return self.runtime.configured_at > 0


def build_site(parts: WebDependencies) -> WebRouter:
    flags = parts.flags
    prefix = flags.text("web.route-prefix") or urlsplit(parts.external_url).path
    series = Series(parts.source)
    router = WebRouter(parts.is_ready, series.values, prefix.rstrip("/"), flags.text("web.cors.origin"))
    for path, (methods, endpoint) in _endpoints(parts, series).items():
        router.endpoints[API + path] = (methods, endpoint)
    router.handlers |= _receivers(parts) | _service(parts) | _searches(parts, router.endpoints[f"{API}/metadata"][1])
    router.handlers[f"{API}/notifications/live"] = (("GET",), parts.notifications.live)
    router.handlers[f"{API}/openapi.yaml"] = (READ, partial(openapi, router))
    if parts.cluster is not None:
        router.handlers["/metrics/kube-state"] = (READ, parts.cluster)
    if flags.is_on("agent"):
        router.values_of_label = _not_in_agent
        for path, (methods, _) in router.endpoints.items():
            if path.removeprefix(f"{API}/").startswith(_NEED_STORAGE):
                router.endpoints[path] = (methods, _not_in_agent)
    router.always = {"/-/healthy", "/-/ready", "/metrics", f"{API}/status/walreplay"}
    router.fallback = Pages(flags.text("web.page-title"), router.prefix, flags.text("web.user-assets"))
    return router


def _endpoints(parts: WebDependencies, series: Series) -> dict[str, tuple[tuple[str, ...], Endpoint]]:
    flags, has_cost = parts.flags, parts.flags.has_feature("query-cost")
    queries = QueryEndpoints(
        cache(parts.engine),  # it follows the flags, which never change
        parts.source,
        parts.clock,
        parts.query_log,
        budget=parts.budget if has_cost else cache(parts.budget),  # only that feature has limits in the configuration
        estimate=parts.estimate if has_cost else None,
        max_concurrency=flags.number("query.max-concurrency"),
        is_local=lambda: not (parts.config() or Config()).remote_read,
        cached=CachedQuerier(parts.storage),
    )
    targets, alerting = Targets(parts.scrapes, _global_url(parts)), Alerting(parts.rules, parts.notifier)
    status = Status(parts.storage, parts.runtime, flags.shown(), lambda: _shown(parts.config()), parts.clock)

    async def self_metrics(form: Form) -> Answer:
        return Answer(as_documents(parts.own_metrics(), form.text("metric_name_pattern")))

    admin = Administration(parts.storage, is_enabled=flags.is_on("web.enable-admin-api"))
    costs = {"/query_cost": (BOTH, queries.instant_cost), "/query_range_cost": (BOTH, queries.range_cost)}
    return {
        **(costs if has_cost else {}),
        "/query": (BOTH, queries.instant),
        "/query_range": (BOTH, queries.range),
        "/query_exemplars": (BOTH, Exemplars(parts.storage)),
        "/format_query": (BOTH, queries.format),
        "/parse_query": (BOTH, queries.tree),
        "/explain_query": (BOTH, queries.explain),
        "/labels": (BOTH, series.names),
        "/series": (BOTH, series.series),
        "/scrape_pools": (READ, targets.pools),
        "/scrape_pools/config": (READ, targets.pool_config),
        "/targets": (READ, targets.targets),
        "/targets/metadata": (READ, targets.target_metadata),
        "/targets/relabel_steps": (READ, targets.relabel_steps),
        "/metadata": (READ, targets.metadata),
        "/alertmanagers": (READ, alerting.alertmanagers),
        "/alerts": (READ, alerting.alerts),
        "/rules": (READ, alerting.rules),
        "/status/config": (READ, status.config),
        "/status/flags": (READ, status.flags),
        "/status/buildinfo": (READ, status.build),
        "/status/runtimeinfo": (READ, status.runtime),
        "/status/tsdb": (READ, status.tsdb),
        "/status/tsdb/blocks": (READ, status.blocks),
        "/status/walreplay": (READ, status.replay),
        "/status/self_metrics": (READ, self_metrics),
        "/notifications": (READ, parts.notifications.active),
        "/features": (READ, lambda _form: _features(flags)),
        "/admin/tsdb/delete_series": (WRITE, admin.delete),
        "/admin/tsdb/clean_tombstones": (WRITE, admin.clean),
        "/admin/tsdb/snapshot": (WRITE, admin.snapshot),
    }


async def _not_in_agent(*_request: object) -> NoReturn:
    raise ApiError(ErrorType.EXECUTION, "unavailable with Prometheus Agent")


def _searches(parts: WebDependencies, metadata: Endpoint) -> dict[str, tuple[tuple[str, ...], Handler]]:
    async def search(subject: str, request: Request) -> Reply:
        if not parts.flags.has_feature("search-api"):
            raise ApiError(ErrorType.UNAVAILABLE, "search API disabled")
        if parts.flags.is_on("agent"):
            await _not_in_agent()
        limit = parts.flags.number("web.search.max-limit")
        return await Search(subject, parts.storage, metadata, parts.clock, limit)(request)

    return {f"{API}/search/{subject}": (BOTH, partial(search, subject)) for subject in SUBJECTS}


async def _features(flags: Flags) -> Answer:
    return Answer(features(flags))


def _shown(config: Config | None) -> str:
    return dump(config) if config is not None else ""


def _global_url(parts: WebDependencies) -> Callable[[str], str]:
    """Return a function that rewrites the URL of this server's own target to its externally known name."""
    own = {address.rpartition(":")[2] for address in parts.flags.texts("web.listen-address")}

    def global_url(url: str) -> str:
        found, outside = urlsplit(url), urlsplit(parts.external_url)
        if found.hostname not in _LOCAL:
            return url
        if str(found.port) in own:
            return found._replace(scheme=outside.scheme, netloc=outside.netloc).geturl()
        host = outside.hostname or "localhost"
        return found._replace(netloc=f"{host}:{found.port}" if found.port else host).geturl()

    return global_url


def _receivers(parts: WebDependencies) -> dict[str, tuple[tuple[str, ...], Handler]]:
    """Return the routes for remote write, OTLP ingestion and remote read."""
    flags, config = parts.flags, parts.config

    def otlp() -> Otlp:
        found = config()
        return found.otlp if found else Otlp()

    @cache
    def otlp_receiver() -> Handler:
        return otlp_handler.OtlpReceiver(parts.heard, parts.clock, otlp)

    async def receive_otlp(request: Request) -> Reply:
        return await otlp_receiver()(request)

    write: Handler = WriteReceiver(
        parts.heard, parts.clock, flags.texts("web.remote-write-receiver.accepted-protobuf-messages")
    )
    take: Handler = receive_otlp
    if not flags.is_on("web.enable-remote-write-receiver"):
        write = _disabled("remote write receiver needs to be enabled with --web.enable-remote-write-receiver")
    if not flags.is_on("web.enable-otlp-receiver"):
        take = _disabled("otlp write receiver needs to be enabled with --web.enable-otlp-receiver")
    read = ReadHandler(
        parts.storage,
        parts.external_labels,
        max_samples=flags.number("storage.remote.read-sample-limit") or 1 << 62,
        max_concurrency=flags.number("storage.remote.read-concurrent-limit") or 1 << 30,
    )
    lookback = flags.number("query.lookback-delta")
    return {
        f"{API}/read": (("POST",), read),
        f"{API}/write": (("POST",), write),
        f"{API}/otlp/v1/metrics": (("POST",), take),
        "/federate": (READ, Federation(parts.storage, parts.external_labels, lookback, parts.clock)),
    }


def _disabled(text: str) -> Handler:
    async def refuse(_request: Request) -> Reply:
        return plain(404, text)

    return refuse


def _service(parts: WebDependencies) -> dict[str, tuple[tuple[str, ...], Handler]]:
    """Return the operational routes, such as health and readiness."""

    async def healthy(_request: Request) -> Reply:
        return plain(200, "Prometheus Server is Healthy.")

    async def ready(_request: Request) -> Reply:
        return plain(200, "Prometheus Server is Ready.") if parts.is_ready() else plain(503, "Service Unavailable")

    async def metrics(_request: Request) -> Reply:
        kind = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores"
        return Response(200, [("content-type", kind)], parts.own_metrics().encode())

    async def build(_request: Request) -> Reply:
        return Response(200, [("content-type", "application/json")], orjson.dumps(build_info()))

    async def reload(_request: Request) -> Reply:
        try:
            await parts.reload()
        except SextantError as error:
            return plain(500, f"failed to reload config: {error}")
        return Response(200)

    async def leave(_request: Request) -> Reply:
        parts.quit()
        return plain(200, "Requesting termination... Goodbye!")

    found: dict[str, tuple[tuple[str, ...], Any]] = {
        "/-/healthy": (READ, healthy),
        "/-/ready": (READ, ready),
        "/metrics": (READ, metrics),
        "/version": (READ, build),
        "/-/reload": (WRITE, reload),
        "/-/quit": (WRITE, leave),
    }
    if not parts.flags.is_on("web.enable-lifecycle"):

        async def refuse(_request: Request) -> Reply:
            return plain(403, "Lifecycle API is not enabled.")

        found |= dict.fromkeys(("/-/reload", "/-/quit"), (WRITE, refuse))
    return found
