"""``promtool tsdb create-blocks-from``: backfills blocks in Prometheus' format, which both servers can load."""

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, TextIO

import numpy as np

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import make_dir
from sextant._shared.promlib.model.labels import NAME, Labels, labels_of
from sextant._shared.promlib.textparse.dialects import OPENMETRICS
from sextant._shared.promlib.textparse.numbers import read_numbers
from sextant._shared.promlib.textparse.series_parser import parse_series, shown
from sextant._systems.prometheus.promql import ParserOptions
from sextant._systems.prometheus.promtool.tsdb import DEFAULT_PATH, HEADER, block_row, exit_code, open_view
from sextant._systems.prometheus.promtool.tsdb_format import table
from sextant._systems.prometheus.rules.evaluation import RecordingRule
from sextant._systems.prometheus.rules.groups import Group
from sextant._systems.prometheus.rules.loader import Defaults, load_groups
from sextant._systems.prometheus.tsdb.core.options import HOUR
from sextant._systems.prometheus.tsdb.core.series_set import Source
from sextant._systems.prometheus.tsdb.disk.meta import BlockMeta
from sextant._systems.prometheus.tsdb.disk.ulids import new_ulid
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._systems.prometheus.tsdb.prometheus.blockwriter import write_prometheus_block

DEFAULT_DURATION: Final = 2 * HOUR
PART_LINES: Final = 100_000

type Columns = tuple[Sequence[Labels], Sequence[int], Sequence[float]]
"""Samples as three parallel sequences: label sets, timestamps in milliseconds, and values."""
type QueryRange = Callable[[str, float, float, float], Iterable[tuple[Labels, Iterable[tuple[float, float]]]]]
"""Runs a range query (expression, start, end, step, in seconds) and returns series with timestamps and values."""


def compatible_duration(milliseconds: int) -> int:
    """Return the largest Prometheus block duration (2h times a power of 3) that does not exceed ``milliseconds``.

    The result is in milliseconds, and at least 2h.
    """
    duration = DEFAULT_DURATION
    for _ in range(9):
        if duration * 3 <= milliseconds:
            duration *= 3
    return duration


def create_blocks_from_openmetrics(
    file: str,
    output: str = DEFAULT_PATH,
    *,
    labels: Mapping[str, str] | None = None,
    duration: int = DEFAULT_DURATION,
    is_readable: bool = False,
    is_quiet: bool = False,
    out: TextIO | None = None,
    clock: Clock | None = None,
) -> int:
    """Backfill Prometheus blocks from an OpenMetrics file, and return the exit code.

    This is ``promtool tsdb create-blocks-from openmetrics [--label...] <input file> [output directory]``. ``duration``
    is the block duration in milliseconds. The new blocks are listed unless ``is_quiet``, in human-readable units if
    ``is_readable``.
    """

    def work() -> None:
        body = Path(file).read_bytes()
        head = Head()
        refs: dict[Labels, int] = {}
        for series, times, values in _read_openmetrics(body, labels or {}):
            _add(head, refs, series, times, values)
        printer = _Printer(Path(output), is_readable=is_readable, is_quiet=is_quiet, out=out or sys.stdout)
        printer.write(head, duration, clock or SystemClock())

    return exit_code(work)


def create_blocks_from_storage(
    path: str,
    output: str,
    *,
    duration: int = DEFAULT_DURATION,
    is_readable: bool = False,
    is_quiet: bool = False,
    out: TextIO | None = None,
    clock: Clock | None = None,
) -> int:
    """Export a data directory as Prometheus blocks, which Prometheus loads if ``output`` is its data directory.

    This is ``create-blocks-from sextant <db path> <output directory>``, which upstream promtool does not have.
    """

    def work() -> None:
        view = open_view(path)
        printer = _Printer(Path(output), is_readable=is_readable, is_quiet=is_quiet, out=out or sys.stdout)
        starts = {start for head in view.heads for start in head.spans(duration)}
        for meta in view.metas:
            starts.update(range(meta.start // duration * duration, meta.end, duration))
        for start in sorted(starts):
            printer.write_span(view.sources(start, start + duration - 1), start, duration, clock or SystemClock())

    return exit_code(work)


def _read_openmetrics(body: bytes, more: Mapping[str, str]) -> Iterator[Columns]:
    """Parse OpenMetrics text, and yield its samples in batches, with the labels ``more`` added to each series.

    Every sample must have a timestamp.
    """
    known: dict[bytes, Labels] = {}
    lines = OPENMETRICS.content(body).split(b"\n")[:-1]
    for at in range(0, len(lines), PART_LINES):
        series: list[Labels] = []
        rests: list[bytes] = []
        for line in lines[at : at + PART_LINES]:
            match = OPENMETRICS.head.match(line)
            if match is None:
                OPENMETRICS.line_of_metadata(line)
                continue
            head = match[0]
            if head not in known:
                known[head] = labels_of({**dict(parse_series(head)), **more})
            series.append(known[head])
            rests.append(line[len(head) :].partition(b" # ")[0])
        if not series:
            continue
        numbers = read_numbers(b"\n".join(rests) + b"\n", len(rests))
        if numbers is None or numbers.times is None or len(numbers.times) < len(rests):
            _refuse(series, rests)
        else:
            yield series, np.round(numbers.times * 1000).astype(np.int64).tolist(), numbers.values.tolist()


def _refuse(series: Sequence[Labels], rests: Sequence[bytes]) -> None:
    """Raise an error that names the first OpenMetrics sample that lacks a timestamp or value.

    ``rests`` holds, for each of ``series``, the text of its line after the labels.
    """
    for labels, rest in zip(series, rests, strict=True):
        numbers = read_numbers(rest + b"\n", 1)
        if numbers is None:
            raise SextantError(f"expected value and timestamp, got {shown(rest)}")
        if numbers.times is None:
            raise SextantError(f"expected timestamp for series {dict(labels)}, got none")


def _add(
    head: Head, refs: dict[Labels, int], series: Sequence[Labels], times: Sequence[int], values: Sequence[float]
) -> None:
    new = [labels for labels in dict.fromkeys(series) if labels not in refs]
    refs.update({labels: len(refs) + place for place, labels in enumerate(new)})
    head.index.resolve(new)
    numbers = np.fromiter((refs[labels] for labels in series), np.int32, len(series))
    if len(numbers):
        head.add_loose(numbers, np.array(times, np.int64), np.array(values, np.float64), {})


class _Printer:
    """Writes backfilled Prometheus blocks, and prints a summary line for each."""

    def __init__(self, directory: Path, *, is_readable: bool, is_quiet: bool, out: TextIO) -> None:
        self._directory = directory
        self._is_readable = is_readable
        self._out = None if is_quiet else out
        self._has_header = False

    def write(self, head: Head, duration: int, clock: Clock) -> None:
        for start in head.spans(duration):
            self.write_span([head], start, duration, clock)

    def write_span(self, sources: Sequence[Source], start: int, duration: int, clock: Clock) -> None:
        """Write the sources' samples in one time range as a Prometheus block. Nothing is written if there are none."""
        make_dir(self._directory)
        path = self._directory / new_ulid(int(clock.now() * 1000))
        meta = write_prometheus_block(path, sources, start, start + duration)
        if meta is not None and self._out is not None:
            self._print(meta, sum(file.stat().st_size for file in path.rglob("*") if file.is_file()))

    def _print(self, meta: BlockMeta, size: int) -> None:
        assert self._out is not None
        row = block_row(meta, size, is_readable=self._is_readable)
        self._out.write(table([row] if self._has_header else [HEADER, row]))
        self._has_header = True


def create_blocks_from_rules(
    files: Sequence[str],
    query_range: QueryRange,
    *,
    start: float,
    end: float | None = None,
    output: str = DEFAULT_PATH,
    evaluation_interval: float = 60.0,
    dialect: ParserOptions | None = None,
    duration: int = DEFAULT_DURATION,
    clock: Clock | None = None,
) -> int:
    """Backfill Prometheus blocks by evaluating recording rules over a past time range.

    This is ``promtool tsdb create-blocks-from rules --start=... [--end] [--output-dir] [--eval-interval] <rule
    files>...``. Times are Unix seconds. ``query_range`` queries the server given by ``--url``.
    """
    clock = clock or SystemClock()
    last = clock.now() - 3 * 3600 if end is None else end

    def work() -> None:
        if start >= last:
            raise SextantError("start time is not before end time")
        failures = []
        defaults = replace(Defaults(), interval=evaluation_interval, dialect=dialect or ParserOptions())
        for group in load_groups(map(Path, files), defaults):
            for rule in group.rules:
                if not isinstance(rule, RecordingRule):
                    continue
                try:
                    _backfill(group, rule, query_range, (start, last), Path(output), duration, clock)
                except (SextantError, OSError, ValueError) as exc:
                    failures.append(exc)
                    print(f"rule importer error: {exc}", file=sys.stderr)  # noqa: T201 - a command
        if failures:
            raise SextantError("error importing rules")

    return exit_code(work)


def _backfill(
    group: Group,
    rule: RecordingRule,
    query_range: QueryRange,
    span: tuple[float, float],
    directory: Path,
    duration: int,
    clock: Clock,
) -> None:
    """Backfill a recording rule at its group's evaluation times, one block at a time."""
    first, last = int(span[0]), int(span[1])
    seconds = duration // 1000
    printer = _Printer(directory, is_readable=False, is_quiet=True, out=sys.stdout)
    for block in range(first // seconds * seconds, last + 1, seconds):
        begin = group.slot(max(block, first))
        while begin < max(block, first):
            begin += group.interval
        end = min(block + seconds - 0.001, last)
        if begin > end:
            continue
        head = Head()
        refs: dict[Labels, int] = {}
        for found, samples in query_range(str(rule.expr), begin, end, group.interval):
            labels = labels_of({**dict(found), **rule.labels, NAME: rule.name})
            times, values = [], []
            for time, value in samples:
                times.append(round(time * 1000))
                values.append(value)
            _add(head, refs, [labels] * len(times), times, values)
        if not head.is_empty:
            printer.write(head, duration, clock)
