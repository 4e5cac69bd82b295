"""The ``cpu``, ``load`` and ``system`` scrapers."""

import os
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._systems.collector.receivers.host_metrics.base import ScraperConfig
from sextant._systems.collector.receivers.host_metrics.files import HostFiles
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import catalog
from sextant._systems.collector.receivers.scraping.controller import ScrapeError

SCOPE: Final = (
    "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/hostmetricsreceiver/internal/scraper/"
)
TICKS: Final = os.sysconf("SC_CLK_TCK")
_STATES: Final = ("user", "nice", "system", "idle", "wait", "interrupt", "softirq", "steal")
_MEGAHERTZ: Final = 1_000_000


class CPUScraper:
    """Scrapes CPU metrics from /proc/stat."""

    def __init__(self, files: HostFiles, clock: Clock) -> None:
        self._files = files
        self._clock = clock
        self._before: tuple[float, dict[str, list[float]]] | None = None

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        times = {
            name: [int(value) / TICKS for value in values[: len(_STATES)]]
            for name, *values in (line.split() for line in self._files.text("/proc/stat").splitlines())
            if name.startswith("cpu") and name != "cpu"
        }
        for cpu, values in times.items():
            for state, value in zip(_STATES, values, strict=False):
                builder.add("system.cpu.time", value, cpu=cpu, state=state)
        builder.add("system.cpu.logical.count", len(times))
        self._add_utilization(builder, times)
        if builder.is_enabled("system.cpu.physical.count", "system.cpu.frequency"):
            self._add_hardware(builder)

    def _add_utilization(self, builder: MetricsRecorder, times: dict[str, list[float]]) -> None:
        now = self._clock.monotonic()
        before, self._before = self._before, (now, times)
        if before is None or now <= before[0]:
            return
        for cpu, values in times.items():
            for state, value, old in zip(_STATES, values, before[1].get(cpu, values), strict=False):
                used = (value - old) / (now - before[0])
                builder.add("system.cpu.utilization", min(max(used, 0.0), 1.0), cpu=cpu, state=state)

    def _add_hardware(self, builder: MetricsRecorder) -> None:
        cores = set()
        for block in self._files.text("/proc/cpuinfo").split("\n\n"):
            pairs = [line.partition(":") for line in block.splitlines()]
            facts = {name.strip(): value.strip() for name, _, value in pairs}
            if "processor" not in facts:
                continue
            cores.add((facts.get("physical id", ""), facts.get("core id", facts["processor"])))
            if "cpu MHz" in facts:
                value = float(facts["cpu MHz"]) * _MEGAHERTZ
                builder.add("system.cpu.frequency", value, cpu=f"cpu{facts['processor']}")
        builder.add("system.cpu.physical.count", len(cores))


class CPUConfig(ScraperConfig, frozen=True):
    """Configuration of the ``cpu`` scraper."""

    catalog = catalog(
        f"{SCOPE}cpuscraper",
        """
        -system.cpu.frequency | Hz | gauge double | cpu | How fast each processor runs
        system.cpu.logical.count | {cpu} | updown int | | Logical processors
        -system.cpu.physical.count | {cpu} | updown int | | Cores
        system.cpu.time | s | counter double | cpu? state | Time that processors spent in each state
        -system.cpu.utilization | 1 | gauge double | cpu? state | Share of the time since the last measurement in \
each state
        """,
    )

    def scraper(self, files: HostFiles, clock: Clock) -> CPUScraper:
        return CPUScraper(files, clock)


class LoadScraper:
    """Scrapes load averages from /proc/loadavg."""

    def __init__(self, files: HostFiles, *, is_by_cpu: bool) -> None:
        self._files = files
        self._is_by_cpu = is_by_cpu

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        values = self._files.text("/proc/loadavg").split()
        if len(values) < 3:
            raise ScrapeError("unexpected content in /proc/loadavg")
        divisor = (os.cpu_count() or 1) if self._is_by_cpu else 1
        for minutes, value in zip(("1m", "5m", "15m"), values, strict=False):
            builder.add(f"system.cpu.load_average.{minutes}", float(value) / divisor)


class LoadConfig(ScraperConfig, frozen=True):
    """Configuration of the ``load`` scraper. ``cpu_average`` divides the load by the number of CPUs."""

    catalog = catalog(
        f"{SCOPE}loadscraper",
        """
        system.cpu.load_average.15m | {thread} | gauge double | | Average load of the last 15 minutes
        system.cpu.load_average.1m | {thread} | gauge double | | Average load of the last minute
        system.cpu.load_average.5m | {thread} | gauge double | | Average load of the last 5 minutes
        """,
    )
    cpu_average: bool = False

    def scraper(self, files: HostFiles, clock: Clock) -> LoadScraper:
        del clock
        return LoadScraper(files, is_by_cpu=self.cpu_average)


class SystemScraper:
    """Scrapes the system's uptime from /proc/uptime."""

    def __init__(self, files: HostFiles) -> None:
        self._files = files

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        builder.add("system.uptime", float(int(float(self._files.text("/proc/uptime").split()[0]))))


class SystemConfig(ScraperConfig, frozen=True):
    """Configuration of the ``system`` scraper."""

    catalog = catalog(
        f"{SCOPE}systemscraper", "system.uptime | s | gauge double | | Time since the machine was started"
    )

    def scraper(self, files: HostFiles, clock: Clock) -> SystemScraper:
        del clock
        return SystemScraper(files)
