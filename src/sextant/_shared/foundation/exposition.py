"""Self-metrics: the series that every system keeps, and their one writer of the Prometheus text exposition format.

``process_lines`` uses the metric names of Prometheus' client libraries, so existing dashboards work.
"""

import os
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from time import process_time
from typing import Literal

from sextant._shared.foundation.platform.limits import open_files

Kind = Literal["counter", "gauge", "histogram"]
Labels = tuple[tuple[str, str], ...]
type Value = float | str
"""A sample value, or the text that follows the metric name: labels and value."""


def escape(text: str) -> str:
    """Escape a label value."""
    return text.replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')


def label_text(labels: Iterable[tuple[str, str]]) -> str:
    """Format labels as ``{name="value",...}``; "" if there are none."""
    text = ",".join(f'{name}="{escape(value)}"' for name, value in labels)
    return f"{{{text}}}" if text else ""


def family(name: str, kind: Kind | Literal["summary"], text: str, *values: Value) -> list[str]:
    """Render a Prometheus metric family of type ``kind`` with the help ``text``, as exposition lines.

    Each of ``values`` is a number, or the text after the metric name, such as ``{label="x"} 1``.
    """
    samples = [f"{name}{value}" if isinstance(value, str) else f"{name} {value:.16g}" for value in values]
    return [f"# HELP {name} {text}", f"# TYPE {name} {kind}", *samples]


@dataclass(slots=True)
class Series:
    """One self-metric counter or gauge with one attribute set. Callers keep it, so that updates need no lookup."""

    value: float = 0.0
    callback: Callable[[], float] | None = None

    def add(self, amount: float = 1.0) -> None:
        self.value += amount

    def set(self, value: float) -> None:
        self.value = value

    def read(self) -> float:
        return self.value if self.callback is None else self.callback()


@dataclass(slots=True)
class Distribution:
    """The observations of one histogram with one set of attributes."""

    bounds: Sequence[float]
    counts: list[int]
    total: float = 0.0

    def record(self, value: float) -> None:
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def values(self, labels: Labels) -> Iterator[str]:
        """Yield the text after the metric name for each cumulative bucket, the sum and the count."""
        text, cumulative = label_text(labels), 0
        opening = f"{text[:-1]}," if text else "{"
        for bound, count in zip(_bound_texts(*self.bounds), self.counts, strict=True):
            cumulative += count
            yield f'_bucket{opening}le="{bound}"}} {cumulative}'
        yield f"_sum{text} {self.total:.16g}"
        yield f"_count{text} {cumulative}"


@lru_cache(maxsize=64)
def _bound_texts(*bounds: float) -> tuple[str, ...]:
    return (*(f"{bound:.12g}" for bound in bounds), "+Inf")


class Histogram(Distribution):
    """An empty distribution with ascending upper ``bounds``."""

    def __init__(self, bounds: Sequence[float]) -> None:
        super().__init__(bounds, [0] * (len(bounds) + 1))

    observe = Distribution.record

    def lines(self, name: str, text: str) -> list[str]:
        return family(name, "histogram", text, *self.values(()))


@dataclass(slots=True)
class Instrument:
    """A metric family, with its series for all label sets."""

    name: str
    kind: Kind
    unit: str
    text: str
    series: dict[Labels, Series] = field(default_factory=dict)
    distributions: dict[Labels, Distribution] = field(default_factory=dict)

    def lines(self, name: str = "", rewrite: Callable[[Labels], Labels] = tuple) -> list[str]:
        """Render the family, optionally under another ``name`` and with rewritten labels."""
        values = [f"{label_text(rewrite(labels))} {one.read():.16g}" for labels, one in list(self.series.items())]
        values += [text for labels, one in list(self.distributions.items()) for text in one.values(rewrite(labels))]
        return family(name or self.name, self.kind, self.text, *values)


LOOP_DELAY = Histogram((0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10))
"""The delay of the event loop, which is sampled in the process of a server."""
FAILED_ROUNDS: dict[str, int] = {}
"""The number of failed rounds of this process's periodic tasks, by the name of the task."""


def loop_delay_lines() -> list[str]:
    """Render the delay of the event loop; nothing in a process that does not sample it."""
    if not any(LOOP_DELAY.counts):
        return []
    return LOOP_DELAY.lines("sextant_event_loop_delay_seconds", "How long ready work waited for the event loop.")


def periodic_task_lines() -> list[str]:
    """Render the number of failed rounds of each periodic task that has started in this process."""
    counts = [f"{label_text([('task', name)])} {count}" for name, count in sorted(FAILED_ROUNDS.items())]
    if not counts:
        return []
    return family("sextant_periodic_task_failures_total", "counter", "Rounds of a periodic task that failed.", *counts)


def process_lines() -> list[str]:
    """Render the process metrics: those of its event loop and, where there is /proc, resource usage and start time."""
    event_loop = [*loop_delay_lines(), *periodic_task_lines()]
    if sys.platform != "linux" or not Path("/proc/self/stat").exists():
        return event_loop
    # the fields of stat(5) after the command's name, which may hold anything: 22 is the start, 23 virtual memory, 24
    # pages
    stat = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    began = _boot_time() + int(stat[19]) / os.sysconf("SC_CLK_TCK")
    resident = int(stat[21]) * os.sysconf("SC_PAGE_SIZE")
    return [
        *family("process_cpu_seconds_total", "counter", "Processor time used.", process_time()),
        *family("process_resident_memory_bytes", "gauge", "Memory in use.", resident),
        *family("process_virtual_memory_bytes", "gauge", "Address space in use.", int(stat[20])),
        *family("process_open_fds", "gauge", "Open file descriptors.", len(list(Path("/proc/self/fd").iterdir()))),
        *family("process_max_fds", "gauge", "The most file descriptors that may be open.", open_files()),
        *family("process_start_time_seconds", "gauge", "When the process began, in seconds since 1970.", began),
        *event_loop,
    ]


def _boot_time() -> int:
    lines = Path("/proc/stat").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("btime"))
