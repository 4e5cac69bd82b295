"""The ``memory`` and ``paging`` scrapers."""

import mmap
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._systems.collector.receivers.host_metrics.base import ScraperConfig
from sextant._systems.collector.receivers.host_metrics.cpu import SCOPE
from sextant._systems.collector.receivers.host_metrics.files import HostFiles
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import catalog

_KIB: Final = 1024


class MemoryScraper:
    """Scrapes memory metrics from /proc/meminfo."""

    def __init__(self, files: HostFiles) -> None:
        self._files = files

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        facts = self._files.numbers("/proc/meminfo")
        total, free = facts.get("MemTotal", 0), facts.get("MemFree", 0)
        cached = facts.get("Cached", 0) + facts.get("SReclaimable", 0)
        available = facts.get("MemAvailable", free + facts.get("Buffers", 0) + cached)
        states = {
            "used": total - available,
            "free": free,
            "buffered": facts.get("Buffers", 0),
            "cached": cached,
            "slab_reclaimable": facts.get("SReclaimable", 0),
            "slab_unreclaimable": facts.get("SUnreclaim", 0),
        }
        for state, value in states.items():
            builder.add("system.memory.usage", value * _KIB, state=state)
            if total:
                builder.add("system.memory.utilization", value / total, state=state)
        builder.add("system.memory.limit", total * _KIB)
        builder.add("system.memory.page_size", mmap.PAGESIZE)
        builder.add("system.linux.memory.available", available * _KIB)
        builder.add("system.linux.memory.dirty", facts.get("Dirty", 0) * _KIB)
        builder.add("system.memory.linux.shared", facts.get("Shmem", 0) * _KIB)
        _add_huge_pages(builder, facts)


def _add_huge_pages(builder: MetricsRecorder, facts: dict[str, int]) -> None:
    name = "system.memory.linux.hugepages"
    total, free = facts.get("HugePages_Total", 0), facts.get("HugePages_Free", 0)
    builder.add(f"{name}.page_size", facts.get("Hugepagesize", 0) * _KIB)
    builder.add(f"{name}.limit", total)
    builder.add(f"{name}.reserved", facts.get("HugePages_Rsvd", 0))
    builder.add(f"{name}.surplus", facts.get("HugePages_Surp", 0))
    for state, value in (("free", free), ("used", total - free)):
        attributes = {"system.memory.linux.hugepages.state": state}
        builder.add(f"{name}.usage", value, **attributes)
        if total:
            builder.add(f"{name}.utilization", value / total, **attributes)


class MemoryConfig(ScraperConfig, frozen=True):
    """Configuration of the ``memory`` scraper."""

    catalog = catalog(
        f"{SCOPE}memoryscraper",
        """
        -system.linux.memory.available | By | updown int | | What new programs could have without swapping
        -system.linux.memory.dirty | By | updown int | | What waits to be written to disks
        -system.memory.limit | By | updown int | | All memory
        -system.memory.linux.hugepages.limit | {page} | updown int | | Huge pages
        -system.memory.linux.hugepages.page_size | By | updown int | | Size of a huge page
        -system.memory.linux.hugepages.reserved | {page} | updown int | | Free huge pages that are promised
        -system.memory.linux.hugepages.surplus | {page} | updown int | | Huge pages beyond the pool
        -system.memory.linux.hugepages.usage | {page} | updown int | system.memory.linux.hugepages.state | Huge pages \
by state
        -system.memory.linux.hugepages.utilization | 1 | gauge double | system.memory.linux.hugepages.state | Share \
of huge pages by state
        -system.memory.linux.shared | By | updown int | | Shared memory
        -system.memory.page_size | By | gauge int | | Size of a page
        system.memory.usage | By | updown int | state | Memory by what it is used for
        -system.memory.utilization | 1 | gauge double | state | Share of the memory by what it is used for
        """,
    )

    def scraper(self, files: HostFiles, clock: Clock) -> MemoryScraper:
        del clock
        return MemoryScraper(files)


class PagingScraper:
    """Scrapes swap and paging metrics from /proc/swaps and /proc/vmstat."""

    def __init__(self, files: HostFiles) -> None:
        self._files = files

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        for line in self._files.text("/proc/swaps").splitlines()[1:]:
            device, _, size, used, *_ = line.split()
            states = {"used": int(used), "free": int(size) - int(used)}
            for state, value in states.items():
                builder.add("system.paging.usage", value * _KIB, device=device, state=state)
                if int(size):
                    builder.add("system.paging.utilization", value / int(size), device=device, state=state)
        counts = self._files.numbers("/proc/vmstat")
        for direction, major, minor in (("page_in", "pswpin", "pgpgin"), ("page_out", "pswpout", "pgpgout")):
            for type_, key in (("major", major), ("minor", minor)):
                builder.add("system.paging.operations", counts.get(key, 0), direction=direction, type=type_)
        major_faults = counts.get("pgmajfault", 0)
        builder.add("system.paging.faults", major_faults, type="major")
        builder.add("system.paging.faults", counts.get("pgfault", 0) - major_faults, type="minor")


class PagingConfig(ScraperConfig, frozen=True):
    """Configuration of the ``paging`` scraper."""

    catalog = catalog(
        f"{SCOPE}pagingscraper",
        """
        system.paging.faults | {faults} | counter int | type | Page faults
        system.paging.operations | {operations} | counter int | direction type | Pages that were moved
        system.paging.usage | By | updown int | device state | Swap space
        -system.paging.utilization | 1 | gauge double | device state | Share of the swap space
        """,
    )

    def scraper(self, files: HostFiles, clock: Clock) -> PagingScraper:
        del clock
        return PagingScraper(files)
