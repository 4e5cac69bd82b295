"""The metrics server as one component: scraping, storage, rules, notifications and the HTTP API."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from sextant._shared.foundation.component import Component, Host, Status
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.regex import Regex
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.config.scalars import Duration
from sextant._shared.promlib.scrape.loop import Options as ScrapeOptions
from sextant._shared.promlib.scrape.manager import ScrapeManager
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.host_guard import HostGuard, is_local_origin
from sextant._shared.wire.http.server import HttpServer
from sextant._shared.wire.limits import Limits
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.prometheus.config.limitations import config_warnings
from sextant._systems.prometheus.config_loader import LoadedConfig, dialect, load, query_budget, stamps, storage_options
from sextant._systems.prometheus.created_timestamps import ZeroingStorage
from sextant._systems.prometheus.fallback_jobs import CHECK_SECONDS, FallbackJobs
from sextant._systems.prometheus.flags import FEATURES, REFUSED_FEATURES, Flags
from sextant._systems.prometheus.functions.runner import FunctionRunner
from sextant._systems.prometheus.kubestate.exporter import StateExporter
from sextant._systems.prometheus.monitors.controller import MonitorController
from sextant._systems.prometheus.notifier.manager import Notifier, NotifierOptions
from sextant._systems.prometheus.notifier.storage_alert import StorageAlert
from sextant._systems.prometheus.promql import Engine
from sextant._systems.prometheus.promql import Options as QueryOptions
from sextant._systems.prometheus.querylog import QueryLog
from sextant._systems.prometheus.remote.fanout import FanoutStorage
from sextant._systems.prometheus.remote.read_client import MergedStorage
from sextant._systems.prometheus.remote.write_storage import WriteStorage
from sextant._systems.prometheus.rules.manager import ManagerOptions, RuleManager
from sextant._systems.prometheus.rules.restore import Tolerance
from sextant._systems.prometheus.tsdb.storage import Storage
from sextant._systems.prometheus.web.access import Access
from sextant._systems.prometheus.web.builder import WebDependencies, build_site
from sextant._systems.prometheus.web.http_metrics import MeasuredRouter
from sextant._systems.prometheus.web.notifications import Notifications
from sextant._systems.prometheus.web.status import Runtime

_LABEL_CACHE_SECONDS: Final = 300
_EVERYWHERE: Final = ("", "0.0.0.0", "::")  # noqa: S104 - it is warned of


class MetricsServer:
    """The Prometheus-compatible server. ``flags`` are Prometheus' command-line flags."""

    def __init__(self, flags: Flags, registry: Registry) -> None:
        self.flags = flags
        self._registry = registry
        web_config, kubeconfig = flags.text("web.config.file"), flags.text("kube-state.kubeconfig")
        self._access = Access(Path(web_config)) if web_config else None
        tls = self._access.tls if self._access else None
        self._listeners = [_listener(address, tls) for address in flags.texts("web.listen-address")]
        self._external_url = flags.text("web.external-url") or _own_url(self._listeners[0])
        self._cluster = StateExporter(Path(kubeconfig)) if kubeconfig else None
        monitored = flags.text("monitors.kubeconfig")
        has_fallbacks = bool(flags.texts("scrape.fallback-job"))
        self._monitors = (
            MonitorController(Path(monitored), self._apply_monitors, finds_tenants=has_fallbacks) if monitored else None
        )
        self._fallbacks = FallbackJobs()
        self._runner = FunctionRunner(flags.texts("query.functions"), registry)
        self._functions = self._runner.functions()
        self._query_log = QueryLog()
        self._notifications = Notifications(flags.number("web.max-notifications-subscribers"))
        self._warnings: list[str] = []
        self._loaded: LoadedConfig | None = None
        self._host: Host | None = None
        self._parts: list[Component] = []
        self._http: HttpServer | None = None
        self._changing = asyncio.Lock()
        self.runtime = Runtime(0.0)
        name = "agent" if flags.is_on("agent") else "tsdb"
        self.storage = Storage(Path(flags.text(f"storage.{name}.path")), storage_options(flags, None))
        has_zeros = flags.has_feature("created-timestamp-zero-ingestion")
        self._zeroing = ZeroingStorage(self.storage)
        self._heard = FanoutStorage(self._zeroing if has_zeros else self.storage)
        self._joint = MergedStorage(self.storage, self.storage.complete_since)
        self.scrapes = ScrapeManager(
            self._heard,
            registry,
            ScrapeOptions(start_times=has_zeros, type_labels=flags.has_feature("type-and-unit-labels")),
        )
        self.notifier = Notifier(registry, self._notifier_options())
        self.writers = WriteStorage(
            self._heard, self.storage, flush_seconds=flags.number("storage.remote.flush-deadline") / 1000
        )
        # Each has its own label cache, so that dashboards cannot displace rules from it.
        self._rule_engine, self._api_engine = self.engine(), self.engine()
        self.rules = RuleManager(
            self._rule_engine,
            self._joint,
            self._heard,
            self.notifier,
            self._rule_options(),
            query_log=self._query_log,
            local=self.storage,
        )

    @property
    def addresses(self) -> list[tuple[str, int] | str]:
        """The addresses that the web server listens on, once started."""
        return list(self._http.addresses) if self._http is not None else []

    def engine(self) -> Engine:
        flags = self.flags
        options = QueryOptions(
            lookback=flags.number("query.lookback-delta"),
            subquery_step=lambda _range: self._rule_interval(),
            removes_names_late=flags.has_feature("promql-delayed-name-removal"),
            has_type_labels=flags.has_feature("type-and-unit-labels"),
        )
        return Engine(options, dialect(flags, self._functions))

    def _rule_interval(self) -> int:
        interval = self._loaded.config.global_.evaluation_interval if self._loaded else 60.0
        return round(float(interval) * 1000)

    def _notifier_options(self) -> NotifierOptions:
        capacity = self.flags.number("alertmanager.notification-queue-capacity")
        drains = self.flags.is_on("alertmanager.drain-notification-queue-on-shutdown")
        return NotifierOptions(self._external_url, capacity, 5.0 if drains else 0.0)

    def _rule_options(self) -> ManagerOptions:
        flags = self.flags
        outage, grace = (
            flags.number(f"rules.alert.for-{name}") / 1000 for name in ("outage-tolerance", "grace-period")
        )
        return ManagerOptions(
            resend_delay=flags.number("rules.alert.resend-delay") / 1000,
            budget=lambda: query_budget(flags, self._loaded.config if self._loaded else None),
            tolerance=Tolerance(outage, grace),
        )

    # its life

    async def start(self, host: Host) -> None:
        self._host = host
        self.runtime.started_at = host.clock.now()
        self._zeroing.started_at = round(self.runtime.started_at * 1000)
        for listener in self._listeners:
            if listener.host in _EVERYWHERE:
                host.logger.warning("port %d is open to every machine that can reach this one", listener.port)
        for feature in sorted(set(self.flags.texts("enable-feature")) - FEATURES):
            if feature in REFUSED_FEATURES:
                raise SettingsError(f"--enable-feature={feature} is not supported, and would change results: remove it")
            host.logger.warning("--enable-feature=%s is not supported and has no effect", feature)
        loaded = await asyncio.to_thread(load, self.flags, self._external_url, self._registry, self._functions)
        self.storage.configure(storage_options(self.flags, loaded.config))
        self._http = self._http_server(host)
        async with AsyncExitStack() as stack:
            # a start that fails leaves nothing running
            stack.push_async_callback(self.stop)
            before: tuple[Component, ...] = (self._http, self.storage, self._joint, self.writers, self.notifier)
            after: tuple[Component | None, ...] = (self._cluster, self.rules, self.scrapes, self._monitors)
            for part in before:
                await self._begin(part, host)
            await self._take(loaded)
            for part in filter(None, after):
                await self._begin(part, host)
            stack.pop_all()
        if self.flags.is_on("config.auto-reload"):
            host.spawn(self._follow_files(host), name="configuration files")
        if self.flags.texts("scrape.fallback-job"):
            host.spawn(self._follow_fallbacks(host), name="fallback jobs")
        host.spawn(self._report_problems(host), name="notifications")
        host.spawn(self._expire_label_caches(host), name="label caches")
        self._listen_for_hangups()
        host.report(Status.READY)

    def _http_server(self, host: Host) -> HttpServer:
        parts = self._site_parts(host)
        site = MeasuredRouter(build_site(parts), parts.meter, host.clock)
        access = self._access
        limits = Limits(
            connections=self.flags.number("web.max-connections"),
            idle_seconds=self.flags.number("web.read-timeout") / 1000 or float("inf"),
            http2=access is None or access.config.http_server_config.http2,
        )
        handler = partial(access.guard, site, host.clock) if access else site
        return HttpServer(handler, self._listeners, limits, host.clock, guard=self._host_guard())

    def _host_guard(self) -> HostGuard | None:
        """Return the guard that checks requests' ``Host`` and ``Origin``, or None if ``--web.external-url`` is set.

        Unless ``--web.cors.origin`` is given, only local origins are allowed, whereas Prometheus allows all.
        """
        if self.flags.text("web.external-url"):
            return None
        is_given = "web.cors.origin" in self.flags.given
        return HostGuard(Regex(self.flags.text("web.cors.origin")).fullmatch if is_given else is_local_origin)

    async def _report_problems(self, host: Host) -> None:
        alert = StorageAlert(self.notifier, urlsplit(self._external_url).netloc)
        async for attempt in every(1, "report of problems", host.clock, host.logger, first_after=0):
            with attempt:
                texts = [self.storage.problem, *(f"Damaged: {damage}" for damage in self.storage.damages[:3])]
                texts += self._warnings
                if not self.runtime.is_configured:
                    texts.append("Configuration reload has failed.")
                self._notifications.update(set(filter(None, texts)), host.clock.now())
                alert.update(self.storage.problem, host.clock.now())

    async def _expire_label_caches(self, host: Host) -> None:
        async for attempt in every(_LABEL_CACHE_SECONDS, "label cache expiry", host.clock, host.logger):
            with attempt:
                self._rule_engine.label_cache.expire()
                self._api_engine.label_cache.expire()

    async def _begin(self, part: Component, host: Host) -> None:
        self._parts.append(part)
        await part.start(host)

    async def stop(self) -> None:
        self._notifications.close()
        while self._parts:
            await self._parts.pop().stop()
        self._runner.close()
        self._query_log.close()

    # its configuration

    async def reload(self) -> None:
        """Reload the configuration. If it is invalid, nothing changes.

        Raises:
            SextantError: a file is invalid.
            OSError: a file cannot be read.

        """
        async with self._changing:
            try:
                loaded = await asyncio.to_thread(load, self.flags, self._external_url, self._registry, self._functions)
                await self._take(loaded)
            except (SextantError, OSError) as error:
                self.runtime.is_configured = False
                raise SextantError(
                    f"couldn't load configuration (--config.file={self.flags.text('config.file')!r}): {error}"
                ) from error

    async def _take(self, loaded: LoadedConfig) -> None:
        assert self._host is not None
        config, labels = loaded.config, loaded.external_labels
        options = storage_options(self.flags, config)
        self._query_log.open(config.global_.query_log_file)
        extended = self._monitors.extend(loaded) if self._monitors else loaded
        self._scrape(extended)
        self.storage.configure(options)
        await self._joint.apply(config.remote_read, labels)
        await self.writers.apply(config.remote_write, labels)
        await self.notifier.apply(config.alerting, labels)
        await self.rules.update(extended.groups)
        self._loaded = loaded
        self._warnings = config_warnings(config, loaded.jobs)
        for warning in self._warnings:
            self._host.logger.warning("%s", warning)
        if self._monitors is not None:
            self._monitors.configure(loaded)
        self.runtime.is_configured, self.runtime.configured_at = True, self._host.clock.now()
        self.runtime.retention = str(Duration(options.retention_time / 1000)) if options.retention_time else ""

    async def _apply_monitors(self) -> None:
        async with self._changing:
            assert self._monitors is not None
            assert self._loaded is not None
            extended = self._monitors.extend(self._loaded)
            self._scrape(extended)
            await self.rules.update(extended.groups)

    def _scrape(self, loaded: LoadedConfig) -> None:
        suspended = loaded.fallback_jobs & self._fallbacks.replacements.keys()
        self.scrapes.apply([job for job in loaded.jobs if job.job_name not in suspended], loaded.external_labels)

    async def _follow_fallbacks(self, host: Host) -> None:
        async for attempt in every(CHECK_SECONDS, "fallback scrape jobs", host.clock, host.logger):
            with attempt:
                async with self._changing:
                    loaded, before = self._loaded, self._fallbacks.replacements.items()
                    tenant_jobs = self._monitors.tenant_jobs() if self._monitors else set()
                    pools = {name: pool for name, pool in self.scrapes.pools.items() if name not in tenant_jobs}
                    if loaded is None or not self._fallbacks.update(loaded.fallback_jobs, pools):
                        continue
                    self._scrape(self._monitors.extend(loaded) if self._monitors else loaded)
                    if self._monitors is not None:
                        for name, replacement in self._fallbacks.replacements.items() - before:
                            self._monitors.announce_replacement(replacement, name)

    def _listen_for_hangups(self) -> None:
        try:
            asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, self._hang_up)
        except RuntimeError, ValueError:
            return  # signals belong to the main thread: whoever runs this in another one calls ``reload``

    def _hang_up(self) -> None:
        assert self._host is not None
        self._host.spawn(self._reload_quietly(), name="reload")

    async def _reload_quietly(self) -> None:
        assert self._host is not None
        try:
            await self.reload()
        except SextantError as error:
            self._host.logger.error("%s", one_sentence(error))  # noqa: TRY400 - the files are the reason
        else:
            self._host.logger.info("the configuration was read again")

    async def _follow_files(self, host: Host) -> None:
        seconds = self.flags.number("config.auto-reload-interval") / 1000
        async for attempt in every(seconds, "automatic reload", host.clock, host.logger):
            with attempt:
                assert self._loaded is not None
                has_changed = stamps(self.flags, self._loaded.config) != self._loaded.stamp
                if has_changed or not self.runtime.is_configured:  # a file that was missing may have appeared
                    await self._reload_quietly()

    # what is asked of it

    def _site_parts(self, host: Host) -> WebDependencies:
        return WebDependencies(
            flags=self.flags,
            runtime=self.runtime,
            clock=host.clock,
            storage=self.storage,
            heard=self._heard,
            source=self._joint,
            engine=lambda: self._api_engine,
            scrapes=self.scrapes,
            rules=self.rules,
            notifier=self.notifier,
            writers=self.writers,
            config=lambda: self._loaded.config if self._loaded else None,
            external_url=self._external_url,
            reload=self.reload,
            quit=_terminate,
            query_log=self._query_log,
            notifications=self._notifications,
            cluster=self._cluster,
        )


def _terminate() -> None:
    os.kill(os.getpid(), signal.SIGTERM)


def _own_url(listener: TCPListener) -> str:
    host = os.uname().nodename if listener.host in _EVERYWHERE else listener.host
    return f"{'https' if listener.tls else 'http'}://{f'[{host}]' if ':' in host else host}:{listener.port}"


def _listener(address: str, tls: ServerTLS | None) -> TCPListener:
    parts = urlsplit(f"//{address}")
    try:
        port = parts.port
    except ValueError:
        port = None
    if port is None:
        raise SextantError(f"--web.listen-address: {address!r} is no HOST:PORT")
    return TCPListener(parts.hostname or "", port, tls)
