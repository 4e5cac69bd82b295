"""The ``processes`` and ``process`` scrapers."""

import mmap
import os
import pwd
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from sextant._shared.foundation.clock import Clock
from sextant._systems.collector.component import Duration
from sextant._systems.collector.receivers.host_metrics.base import NameMatch, ScraperConfig, chooser
from sextant._systems.collector.receivers.host_metrics.cpu import SCOPE, TICKS
from sextant._systems.collector.receivers.host_metrics.files import HostFiles
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import catalog
from sextant._systems.collector.receivers.scraping.settings import AttributeSettings, check_measures

_STATES: Final = {
    "D": "blocked", "I": "idle", "L": "locked", "R": "running", "S": "sleeping", "T": "stopped", "t": "stopped",
    "W": "paging", "Z": "zombies",
}  # fmt: skip
_NANOSECONDS: Final = 1_000_000_000
_LONGEST_NAME: Final = 15
"""The length in bytes at which the kernel truncates process names."""


@dataclass(frozen=True, slots=True)
class Stat:
    """The contents of /proc/<pid>/stat. ``fields`` start with the state, the third field in proc(5)."""

    name: str
    fields: list[str]

    @classmethod
    def read(cls, files: HostFiles, pid: int) -> Stat:
        text = files.text(f"/proc/{pid}/stat")
        begin, end = text.index("("), text.rindex(")")
        return cls(text[begin + 1 : end], text[end + 2 :].split())

    def number(self, place: int) -> int:
        """Return a numeric field by its 1-based position in proc(5)."""
        return int(self.fields[place - 3])


class ProcessesScraper:
    """Counts processes by their states."""

    def __init__(self, files: HostFiles) -> None:
        self._files = files

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        del message, start
        counts: Counter[str] = Counter()
        for pid in self._files.processes():
            try:
                counts[_STATES.get(Stat.read(self._files, pid).fields[0], "unknown")] += 1
            except OSError, ValueError:
                continue  # it ended meanwhile
        facts = self._files.numbers("/proc/stat")
        counts["blocked"], counts["running"] = facts.get("procs_blocked", 0), facts.get("procs_running", 0)
        for status, count in counts.items():
            builder.add("system.processes.count", count, status=status)
        builder.add("system.processes.created", facts.get("processes", 0))


class ProcessesConfig(ScraperConfig, frozen=True):
    """Configuration of the ``processes`` scraper."""

    catalog = catalog(
        f"{SCOPE}processesscraper",
        """
        system.processes.count | {processes} | updown int | status | Processes by state
        system.processes.created | {processes} | counter int | | Processes that were started
        """,
    )

    def scraper(self, files: HostFiles, clock: Clock) -> ProcessesScraper:
        del clock
        return ProcessesScraper(files)


class ProcessMatch(NameMatch, frozen=True):
    """A filter that matches processes by name."""

    names: list[str] = msgspec.field(default_factory=list)


class ProcessConfig(ScraperConfig, frozen=True):
    """Configuration of the ``process`` scraper.

    The ``mute_…`` keys are accepted, but unreadable data is always skipped silently.
    """

    catalog = catalog(
        f"{SCOPE}processscraper",
        """
        -process.context_switches | {count} | counter int | type | How often another process got the processor
        process.cpu.time | s | counter double | state | Time on processors
        -process.cpu.utilization | 1 | gauge double | state | Share of all processors' time since the last measurement
        process.disk.io | By | counter int | direction | Bytes read from and written to disks
        -process.disk.operations | {operations} | counter int | direction | Reads and writes
        process.memory.usage | By | updown int | | Memory in use
        -process.memory.utilization | 1 | gauge double | | Share of the machine's memory
        process.memory.virtual | By | updown int | | Addresses in use
        -process.open_file_descriptors | {count} | updown int | | Open files
        -process.paging.faults | {faults} | counter int | type | Page faults
        -process.signals_pending | {signals} | updown int | | Signals that wait
        -process.threads | {threads} | updown int | | Threads
        -process.uptime | s | gauge double | | Time since the process was started
        """,
        "-process.cgroup process.command process.command_line process.executable.name process.executable.path "
        "-process.linux.cgroup process.owner process.parent_pid process.pid",
    )
    resource_attributes: dict[str, AttributeSettings] = msgspec.field(default_factory=dict)
    include: ProcessMatch = ProcessMatch()
    exclude: ProcessMatch = ProcessMatch()
    mute_process_all_errors: bool = False
    mute_process_name_error: bool = False
    mute_process_io_error: bool = False
    mute_process_cgroup_error: bool = False
    mute_process_exe_error: bool = False
    mute_process_user_error: bool = False
    scrape_process_delay: Duration = Duration(0)

    def __post_init__(self) -> None:
        check_measures([self.catalog], self.metrics, self.resource_attributes)

    def scraper(self, files: HostFiles, clock: Clock) -> ProcessScraper:
        return ProcessScraper(self, files, clock)


class ProcessScraper:
    """Scrapes per-process metrics from /proc/<pid>, with one OTLP resource per process."""

    def __init__(self, config: ProcessConfig, files: HostFiles, clock: Clock) -> None:
        self._files = files
        self._clock = clock
        self._delay = config.scrape_process_delay
        self._is_chosen = chooser(
            config.include.test(config.include.names, "process include filters"),
            config.exclude.test(config.exclude.names, "process exclude filters"),
        )
        self._times: dict[int, tuple[float, dict[str, float]]] = {}

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        before, self._times = self._times, {}
        memory = self._files.numbers("/proc/meminfo").get("MemTotal", 0) * 1024
        boot = start / _NANOSECONDS
        for pid in self._files.processes():
            try:
                stat = Stat.read(self._files, pid)
                arguments = [argument for argument in self._files.text(f"/proc/{pid}/cmdline").split("\0") if argument]
            except OSError, ValueError:
                continue  # it ended meanwhile
            name = _full_name(stat.name, arguments)
            began = boot + stat.number(22) / TICKS
            age = self._clock.now() - began
            if not self._is_chosen(name) or (self._delay and age < self._delay):
                continue
            self._add_times(builder, pid, stat, before)
            self._add_memory(builder, stat, memory)
            self._add_rest(builder, pid, stat)
            builder.add("process.uptime", age)
            resource = dict(self._resource(pid, stat, name, arguments))
            builder.emit(message, round(self._clock.now() * 1e9), round(began * 1e9), resource)

    def _add_times(
        self, builder: MetricsRecorder, pid: int, stat: Stat, before: dict[int, tuple[float, dict[str, float]]]
    ) -> None:
        now = self._clock.monotonic()
        times = {"user": stat.number(14) / TICKS, "system": stat.number(15) / TICKS, "wait": stat.number(42) / TICKS}
        self._times[pid] = (now, times)
        last, old = before.get(pid, (now, times))
        for state, value in times.items():
            builder.add("process.cpu.time", value, state=state)
            if now > last:
                used = (value - old[state]) / (now - last) / (os.cpu_count() or 1)
                builder.add("process.cpu.utilization", used, state=state)

    def _add_memory(self, builder: MetricsRecorder, stat: Stat, memory: int) -> None:
        resident = stat.number(24) * mmap.PAGESIZE
        builder.add("process.memory.usage", resident)
        builder.add("process.memory.virtual", stat.number(23))
        if memory:
            builder.add("process.memory.utilization", resident / memory)

    def _add_rest(self, builder: MetricsRecorder, pid: int, stat: Stat) -> None:
        """Record the metrics that may be readable only by the process's owner, as far as permitted."""
        builder.add("process.paging.faults", stat.number(12), type="major")
        builder.add("process.paging.faults", stat.number(10), type="minor")
        builder.add("process.threads", stat.number(20))
        try:
            if builder.is_enabled("process.disk.io", "process.disk.operations"):
                counts = self._files.numbers(f"/proc/{pid}/io")
                for direction, size, calls in (("read", "read_bytes", "syscr"), ("write", "write_bytes", "syscw")):
                    builder.add("process.disk.io", counts[size], direction=direction)
                    builder.add("process.disk.operations", counts[calls], direction=direction)
            if builder.is_enabled("process.open_file_descriptors"):
                builder.add("process.open_file_descriptors", len(list(self._files.path(f"/proc/{pid}/fd").iterdir())))
            if builder.is_enabled("process.signals_pending"):
                pending = self._files.text(f"/proc/{pid}/status").partition("SigQ:")[2].partition("/")[0]
                builder.add("process.signals_pending", int(pending))
            if builder.is_enabled("process.context_switches"):
                self._add_switches(builder, pid)
        except OSError, KeyError, ValueError:
            return  # not ours to read, or it ended

    def _add_switches(self, builder: MetricsRecorder, pid: int) -> None:
        totals: Counter[str] = Counter()
        for thread in self._files.path(f"/proc/{pid}/task").iterdir():
            facts = self._files.numbers(f"/proc/{pid}/task/{thread.name}/status")
            totals["voluntary"] += facts.get("voluntary_ctxt_switches", 0)
            totals["involuntary"] += facts.get("nonvoluntary_ctxt_switches", 0)
        for type_, count in totals.items():
            builder.add("process.context_switches", count, type=type_)

    def _resource(self, pid: int, stat: Stat, name: str, arguments: list[str]) -> Iterator[tuple[str, str | int]]:
        yield "process.pid", pid
        yield "process.parent_pid", stat.number(4)
        yield "process.executable.name", name
        yield "process.command", arguments[0] if arguments else ""
        yield "process.command_line", " ".join(arguments)
        path = self._files.path(f"/proc/{pid}")
        try:
            yield "process.owner", pwd.getpwuid(path.stat().st_uid).pw_name
        except OSError, KeyError:
            yield "process.owner", ""  # known in a container only
        try:
            cgroup = self._files.text(f"/proc/{pid}/cgroup").removesuffix("\n")
            yield "process.cgroup", cgroup
            yield "process.linux.cgroup", cgroup
            yield "process.executable.path", str((path / "exe").readlink())
        except OSError:
            return  # not ours to read


def _full_name(name: str, arguments: list[str]) -> str:
    """Return a process' name, completed from its command if the kernel has cut it."""
    command = os.path.basename(arguments[0]) if arguments else ""  # noqa: PTH119 - no path of ours
    return command if len(name) >= _LONGEST_NAME and command.startswith(name) else name
