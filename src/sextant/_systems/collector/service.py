"""The collector as a service: loads its configuration, runs, and reloads on change."""

import asyncio
import logging
import signal
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Annotated
from uuid import uuid4

import msgspec

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.registry import Deps, Factory, Registry
from sextant._systems.collector.catalog import Catalog
from sextant._systems.collector.collector import VERSION, Collector
from sextant._systems.collector.component import ComponentID
from sextant._systems.collector.config import CollectorConfig, LogsConfig
from sextant._systems.collector.config_loader import load_config
from sextant._systems.collector.feature_gates import Gates
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.self_telemetry.declarative import resource_attributes
from sextant._systems.collector.self_telemetry.exposition import Uptime, measure_process
from sextant._systems.collector.self_telemetry.logs import log_outputs
from sextant._systems.collector.self_telemetry.metric_readers import MetricReaders
from sextant._systems.collector.without_effect import ignored_keys


class SourceConfig(msgspec.Struct, frozen=True):
    """The configuration URIs, as for ``--config``, and the feature gates.

    With ``watch_seconds``, configuration files are polled at that interval and reloaded when they change.
    """

    uris: Annotated[tuple[str, ...], msgspec.Meta(description="A configuration URI; repeatable.")] = ()
    feature_gates: Annotated[str, msgspec.Meta(description="Feature gates, as for otelcol.")] = ""
    watch_seconds: Annotated[float, msgspec.Meta(description="Poll the files this often; reload changes.")] = 0.0


class TelemetryService:
    """A collector that reloads its configuration on SIGHUP. An invalid one is logged and changes nothing."""

    def __init__(self, config: SourceConfig, registry: Registry) -> None:
        self._config = config
        self._catalog = Catalog(registry)
        self._gates = Gates()
        self._gates.parse(config.feature_gates)
        self.instruments = Instruments()
        self.collector: Collector | None = None
        self.measurements: MetricReaders | None = None
        self._identity = {"service.name": "otelcol", "service.version": VERSION, "service.instance.id": str(uuid4())}
        self._about: dict[str, str] = {}
        self._logs = AsyncExitStack()
        self._first_log_settings: dict[str, str] = {}
        self._host: Host | None = None
        self._wanted = asyncio.Event()
        self._crash: BaseException | None = None
        self._crashed = asyncio.Event()

    async def start(self, host: Host) -> None:
        self._host = host
        measure_process(self.instruments, Uptime(host.clock.monotonic))
        config = await load_config(self._config.uris, self._catalog, self._gates.on)
        _warn_of_unused_level(config.service.telemetry.logs, host.logger)
        self.collector = Collector(host.clock, self._on_crash, self.instruments, self._gates.on, self._catalog)
        settings = self.collector.settings("service", ComponentID("telemetry"), frozenset((Signal.METRICS,)))
        self.measurements = MetricReaders(self.instruments, self._about, host, settings)
        try:
            await self._apply(config, self.collector, self.measurements, is_reload=False)
        except BaseException:
            await self.stop()
            raise
        try:
            asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, self._wanted.set)
        except ValueError, RuntimeError:
            host.logger.debug("not the main thread: SIGHUP is not listened to")
        host.spawn(self._reload_on_demand(host), name="configuration")
        host.spawn(self._raise_crash(), name="components")
        if self._config.watch_seconds:
            host.spawn(self._watch(host), name="configuration files")
        host.logger.info("Everything is ready. Begin running and processing data.")
        host.report(Status.READY)

    async def stop(self) -> None:
        collector, self.collector = self.collector, None
        measurements, self.measurements = self.measurements, None
        if self._host is not None:
            try:
                asyncio.get_running_loop().remove_signal_handler(signal.SIGHUP)
            except ValueError, RuntimeError:
                self._host.logger.debug("not the main thread: SIGHUP was not listened to")
        try:
            if collector is not None:
                await collector.stop()
        finally:
            if measurements is not None:
                await measurements.stop()
            await self._logs.aclose()

    async def reload(self) -> None:
        """Reload the configuration. A self-metrics reader that cannot start is logged, and the pipelines change anyway.

        Raises:
            SextantError, OSError: it cannot be applied; the previous one keeps running.

        """
        if self.collector is not None and self.measurements is not None:
            config = await load_config(self._config.uris, self._catalog, self._gates.on)
            await self._apply(config, self.collector, self.measurements, is_reload=True)

    async def _apply(
        self, config: CollectorConfig, collector: Collector, measurements: MetricReaders, *, is_reload: bool
    ) -> None:
        assert self._host is not None
        own = config.service.telemetry
        logs = await log_outputs(own.logs, self._about, collector.settings("service", ComponentID("logs")), self._host)
        try:
            await collector.apply(config)
            logs, self._logs = self._logs, logs
        finally:
            await logs.aclose()
        self._about.clear()
        self._about.update(resource_attributes(self._identity, own.resource))
        try:
            await measurements.apply(own.metrics)
        except (SextantError, OSError) as error:
            if not is_reload:
                raise
            text = "the new pipelines run, but service::telemetry::metrics cannot be applied: %s"
            self._host.logger.error(text, one_sentence(error))  # noqa: TRY400
        self._warn_of_ignored_keys(config)
        for key in own.without_effect:
            self._host.logger.warning("service::telemetry::%s has no effect in this collector", key)
        for key, value in (("level", own.logs.level.lower()), ("encoding", own.logs.encoding)):
            if self._first_log_settings.setdefault(key, value) != value:
                level = max(logging.WARNING, self._host.logger.getEffectiveLevel())  # the old level must not hide it
                self._host.logger.log(level, "a reload does not change service::telemetry::logs::%s on stderr", key)

    def _warn_of_ignored_keys(self, config: CollectorConfig) -> None:
        assert self._host is not None
        ignored = list(ignored_keys(config.service, "service"))
        for section, components in config.components.items():
            for id_, component in components.items():
                ignored += ignored_keys(component.config, f"{section}::{id_}")
        for path, reason in ignored:
            self._host.logger.warning("%s has no effect: %s", path, reason)

    def _on_crash(self, error: BaseException) -> None:
        self._crash = self._crash or error
        self._crashed.set()

    async def _raise_crash(self) -> None:
        """Wait until a component fails fatally, then raise its error to end the process, as the Collector does."""
        await self._crashed.wait()
        if self._crash is not None:
            raise self._crash

    async def _reload_on_demand(self, host: Host) -> None:
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            try:
                await self.reload()
            except (SextantError, OSError) as error:
                host.logger.error("the new configuration cannot be used, the old one stays: %s", one_sentence(error))  # noqa: TRY400
            else:
                host.logger.info("Config updated")

    async def _watch(self, host: Host) -> None:
        files = [
            Path(uri.removeprefix("file:")) for uri in self._config.uris if uri.startswith("file:") or ":" not in uri
        ]
        before = _stamps(files)
        async for attempt in every(self._config.watch_seconds, "configuration file watch", host.clock, host.logger):
            with attempt:
                now = _stamps(files)
                if now != before:
                    before = now
                    self._wanted.set()


def _warn_of_unused_level(config: LogsConfig, logger: logging.Logger) -> None:
    """Warn if a level other than the default is configured but not in force: the program sets it, not the service."""
    in_force = logger.getEffectiveLevel()
    if config.python_level not in ("info", logging.getLevelName(in_force).lower()):
        text = "service::telemetry::logs::level has an effect only in otelcol: use --log-level"
        logger.log(max(logging.WARNING, in_force), text)


def _stamps(files: list[Path]) -> list[tuple[int, int, int]]:
    return [(s.st_mtime_ns, s.st_size, s.st_ino) for s in (file.stat() for file in files if file.exists())]


def create(config: SourceConfig, deps: Deps) -> TelemetryService:
    """The collector with Sextant's own flags; 'run otelcol' takes the original's."""
    return TelemetryService(config, deps["registry"])


FACTORY = Factory("system", "telemetry", SourceConfig, create, requires=("registry",))
