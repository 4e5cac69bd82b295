"""The ``host_metrics`` receiver, which runs its scrapers and emits one payload per interval."""

import asyncio
from collections.abc import Mapping

from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.path_access import ReadPath
from sextant._systems.collector.component import Config, Consumer, Duration, Payload, Section, Settings, Signal
from sextant._systems.collector.receivers.host_metrics.base import Scraper, ScraperConfig
from sextant._systems.collector.receivers.host_metrics.cpu import CPUConfig, LoadConfig, SystemConfig
from sextant._systems.collector.receivers.host_metrics.disk import DiskConfig, FilesystemConfig
from sextant._systems.collector.receivers.host_metrics.files import HostFiles
from sextant._systems.collector.receivers.host_metrics.memory import MemoryConfig, PagingConfig
from sextant._systems.collector.receivers.host_metrics.network import NetworkConfig
from sextant._systems.collector.receivers.host_metrics.process import ProcessConfig, ProcessesConfig
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.controller import Controller, ScrapeError
from sextant._systems.collector.receivers.scraping.settings import IntervalConfig


class ScrapersConfig(Config, frozen=True):
    """``scrapers``: each scraper that is listed is enabled."""

    cpu: Section[CPUConfig] = None
    disk: Section[DiskConfig] = None
    filesystem: Section[FilesystemConfig] = None
    load: Section[LoadConfig] = None
    memory: Section[MemoryConfig] = None
    network: Section[NetworkConfig] = None
    paging: Section[PagingConfig] = None
    process: Section[ProcessConfig] = None
    processes: Section[ProcessesConfig] = None
    system: Section[SystemConfig] = None

    @property
    def given(self) -> list[ScraperConfig]:
        found = [getattr(self, name) for name in self.__struct_fields__]
        return [error for error in found if error is not None]


class HostMetricsConfig(IntervalConfig, frozen=True):
    """Configuration of the ``host_metrics`` receiver.

    ``root_path`` is where the host's root directory is mounted, if the collector runs in a container.
    """

    scrapers: ScrapersConfig = ScrapersConfig()
    root_path: ReadPath[str] = ""
    metadata_collection_interval: Duration = Duration(300)

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.scrapers.given:
            raise ValueError("must specify at least one scraper when using host_metrics receiver")
        if self.metadata_collection_interval < 0:
            raise ValueError("metadata_collection_interval must not be negative")


class HostMetrics(Controller):
    """The ``host_metrics`` receiver. It scrapes in a thread, since kernel reads can block."""

    def __init__(self, config: HostMetricsConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        super().__init__(config, settings, next_[Signal.METRICS], self._measure)
        self._clock = settings.clock
        self._logger = settings.logger
        self._files = HostFiles(config.root_path)
        self._scrapers: list[tuple[Scraper, MetricsRecorder]] = [
            (
                scraper.scraper(self._files, settings.clock),
                MetricsRecorder(scraper.catalog, scraper.metrics, getattr(scraper, "resource_attributes", None)),
            )
            for scraper in config.scrapers.given
        ]

    async def _measure(self) -> Payload:
        message = MetricsData()
        problems = await asyncio.to_thread(self._scrape_all, message)
        if problems:
            self._logger.error("Error scraping metrics", extra={"error": "; ".join(problems)})
        return Payload.of(Signal.METRICS, message)

    def _scrape_all(self, message: MetricsData) -> list[str]:
        """Run all scrapers and return their errors."""
        problems = []
        start = self._files.boot_time() * 1_000_000_000
        for scraper, builder in self._scrapers:
            try:
                scraper.scrape(builder, message, start)
            except (OSError, ScrapeError) as error:
                problems.append(one_sentence(error))
            builder.emit(message, round(self._clock.now() * 1e9), start)
        return problems
