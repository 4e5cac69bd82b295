"""Rendering metrics in the Prometheus text exposition format.

``process_lines`` uses the metric names of Prometheus' client libraries, so existing dashboards work.
"""

import os
import resource
from bisect import bisect_left
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

Value = float | str
"""A sample value, or the text that follows the metric name: labels and value."""


def family(name: str, kind: Literal["counter", "gauge", "summary"], text: str, *values: Value) -> list[str]:
    """Render a Prometheus metric family of type ``kind`` with the help ``text``, as exposition lines.

    Each of ``values`` is a number, or the text after the metric name, such as ``{label="x"} 1``.
    """
    samples = [f"{name}{value}" if isinstance(value, str) else f"{name} {value:.16g}" for value in values]
    return [f"# HELP {name} {text}", f"# TYPE {name} {kind}", *samples]


class Histogram:
    """A cumulative histogram with ascending upper ``bounds``."""

    def __init__(self, bounds: Sequence[float]) -> None:
        self._bounds = bounds
        self._counts = [0] * (len(bounds) + 1)
        self._sum = 0.0

    def observe(self, value: float) -> None:
        self._counts[bisect_left(self._bounds, value)] += 1
        self._sum += value

    def lines(self, name: str, text: str) -> list[str]:
        lines = [f"# HELP {name} {text}", f"# TYPE {name} histogram"]
        total = 0
        for bound, count in zip((*map(str, self._bounds), "+Inf"), self._counts, strict=True):
            total += count
            lines.append(f'{name}_bucket{{le="{bound}"}} {total}')
        return [*lines, f"{name}_sum {self._sum:.16g}", f"{name}_count {total}"]


def process_lines() -> list[str]:
    """Render the standard process metrics: resource usage and start time."""
    # the fields of stat(5) after the command's name, which may hold anything: 22 is the start, 23 virtual memory, 24
    # pages
    stat = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    began = _boot_time() + int(stat[19]) / os.sysconf("SC_CLK_TCK")
    used = resource.getrusage(resource.RUSAGE_SELF)
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return [
        *family("process_cpu_seconds_total", "counter", "Processor time used.", used.ru_utime + used.ru_stime),
        *family("process_resident_memory_bytes", "gauge", "Memory in use.", int(stat[21]) * resource.getpagesize()),
        *family("process_virtual_memory_bytes", "gauge", "Address space in use.", int(stat[20])),
        *family("process_open_fds", "gauge", "Open file descriptors.", len(list(Path("/proc/self/fd").iterdir()))),
        *family("process_max_fds", "gauge", "The most file descriptors that may be open.", most_files),
        *family("process_start_time_seconds", "gauge", "When the process began, in seconds since 1970.", began),
    ]


def _boot_time() -> int:
    lines = Path("/proc/stat").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("btime"))
