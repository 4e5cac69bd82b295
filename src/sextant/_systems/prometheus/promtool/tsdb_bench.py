"""``promtool tsdb bench write``: a benchmark of ingestion throughput."""

import asyncio
import sys
from collections.abc import Callable, Sequence
from itertools import islice
from pathlib import Path
from typing import Final, TextIO

import numpy as np

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._systems.prometheus.promtool.tsdb import exit_code
from sextant._systems.prometheus.promtool.tsdb_format import shown_duration
from sextant._systems.prometheus.tsdb import Storage

INTERVAL: Final = 30_000
TARGET_SERIES: Final = 1000


def bench_write(
    file: str, *, output: str = "benchout", metrics: int = 10_000, scrapes: int = 3000, out: TextIO | None = None
) -> int:
    """Benchmark TSDB writes with the series in ``file``, which has one JSON label set per line.

    This is ``promtool tsdb bench write [--out] [--metrics] [--scrapes] [file]``.
    """

    def work() -> None:
        asyncio.run(_Bench(Path(output), out or sys.stdout, SystemClock()).run(Path(file), metrics, scrapes))

    return exit_code(work)


class _Bench:
    def __init__(self, directory: Path, out: TextIO, clock: Clock) -> None:
        self._directory = directory
        self._out = out
        self._clock = clock

    def _measure[T](self, stage: str, work: Callable[[], T]) -> tuple[T, float]:
        self._out.write(f">> start stage={stage}\n")
        start = self._clock.monotonic()
        result = work()
        seconds = self._clock.monotonic() - start
        self._out.write(f">> completed stage={stage} duration={shown_duration(round(seconds * 1000))}\n")
        return result, seconds

    async def run(self, file: Path, metrics: int, scrapes: int) -> None:
        remove_path(self._directory / "storage")
        series, _ = self._measure("readData", lambda: read_labels(file, metrics))
        storage = Storage(self._directory / "storage")
        async with StandaloneHost("bench", self._clock) as host:
            await storage.start(host)
            total, seconds = self._measure("ingestScrapes", lambda: _ingest(storage, series, scrapes))
            self._out.write(
                f" > total samples: {total}\n > samples/sec: {format_general(total / max(seconds, 1e-9))}\n"
            )
            await storage.stop()


def read_labels(file: Path, limit: int) -> list[Labels]:
    """Read up to ``limit`` different series, each a JSON object of labels."""
    with file.open() as lines:
        found = dict.fromkeys(_labels(line) for line in islice(lines, limit) if line.strip())
    return list(found)


def _labels(line: str) -> Labels:
    pairs = (pair.partition(":") for pair in line.strip().translate({ord(char): None for char in '"{}'}).split(","))
    return labels_of({name: value for name, _, value in pairs})


def _ingest(storage: Storage, series: Sequence[Labels], scrapes: int) -> int:
    parts = [tuple(series[at : at + TARGET_SERIES]) for at in range(0, len(series), TARGET_SERIES)]
    targets = [(storage.target((("part", str(number)),)), part) for number, part in enumerate(parts)]
    for scrape in range(1, scrapes + 1):
        for target, part in targets:
            target.write(Batch(scrape * INTERVAL, part, np.full(len(part), 123456789.0 + 1000 * scrape)))
    return scrapes * len(series)
