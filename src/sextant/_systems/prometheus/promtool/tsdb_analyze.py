"""``promtool tsdb analyze``: label cardinality and series churn."""

import sys
from collections import Counter
from collections.abc import Mapping
from typing import TextIO

import numpy as np

from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._systems.prometheus.model.samples import is_absent
from sextant._systems.prometheus.promql import parse_selector
from sextant._systems.prometheus.promtool.tsdb import DEFAULT_PATH, exit_code, open_view
from sextant._systems.prometheus.promtool.tsdb_format import shown_duration
from sextant._systems.prometheus.tsdb.core.errors import CorruptionError
from sextant._systems.prometheus.tsdb.core.merge import MergedSeriesSet
from sextant._systems.prometheus.tsdb.disk.block import Block
from sextant._systems.prometheus.tsdb.disk.meta import BlockMeta
from sextant._systems.prometheus.tsdb.readonly import ReadOnlyStorage

MAX_BAR: int = 100


def analyze(
    path: str = DEFAULT_PATH,
    block_id: str = "",
    *,
    limit: int = 20,
    is_extended: bool = False,
    match: str = "",
    out: TextIO | None = None,
) -> int:
    """Report the label cardinality and series churn of a block, by default the latest. Return the exit code.

    This is ``promtool tsdb analyze [--limit] [--extended] [--match] [db path] [block id]``.
    """

    def work() -> None:
        view = open_view(path)
        meta = _chosen(view, block_id)
        report = _Report(view, meta, match, limit, out or sys.stdout)
        report.write()
        if is_extended:
            report.write_pages()

    return exit_code(work)


def _chosen(view: ReadOnlyStorage, block_id: str) -> BlockMeta:
    if not view.metas:
        raise CorruptionError("no blocks found")
    found = [meta for meta in view.metas if meta.ulid == block_id] if block_id else view.metas[-1:]
    if not found:
        raise CorruptionError(f"block {block_id} not found")
    return found[0]


class _Report:
    def __init__(self, view: ReadOnlyStorage, meta: BlockMeta, match: str, limit: int, out: TextIO) -> None:
        self._sources = view.of_block(meta.ulid)
        self._meta = meta
        self._match = match
        self._limit = limit
        self._out = out
        self._spans = self._read_spans()

    def _read_spans(self) -> dict[Labels, int]:
        """Return for each series the time between its first and its last sample."""
        found = MergedSeriesSet(self._sources, [parse_selector(self._match) if self._match else ()])
        edges: dict[Labels, tuple[int, int]] = {}
        for joined in found.read(self._meta.start, self._meta.end - 1):
            is_present = ~is_absent(joined.values)
            for row, histograms in joined.histograms.items():
                is_present[row, list(histograms)] = True
            first = joined.times[np.argmax(is_present, axis=1)].tolist()
            last = joined.times[is_present.shape[1] - 1 - np.argmax(is_present[:, ::-1], axis=1)].tolist()
            for labels, start, end in zip(found.labels(joined.numbers), first, last, strict=True):
                before = edges.get(labels, (start, end))
                edges[labels] = min(start, before[0]), max(end, before[1])
        return {labels: end - start for labels, (start, end) in edges.items()}

    def write(self) -> None:
        duration = self._meta.end - self._meta.start
        names = {name for labels in self._spans for name, _ in labels}
        lines = [
            f"Block ID: {self._meta.ulid}",
            f"Duration: {shown_duration(duration)}",
            f"Total Series: {self._meta.stats.series}",
            *([f"Matcher: {self._match}"] if self._match else []),
            f"Label names: {len(names)}",
            *([f"Matched series: {len(self._spans)}"] if self._match else []),
        ]
        pairs: Counter[str] = Counter()
        missing_pairs: Counter[str] = Counter()
        missing_names: Counter[str] = Counter()
        values: dict[str, set[str]] = {}
        for labels, span in self._spans.items():
            for name, value in labels:
                pairs[f"{name}={value}"] += 1
                missing_pairs[f"{name}={value}"] += duration - span
                missing_names[name] += duration - span
                values.setdefault(name, set()).add(value)
        lines.append(f"Postings (unique label pairs): {len(pairs)}")
        lines.append(f"Postings entries (total label pairs): {pairs.total()}")
        self._out.write("\n".join(lines) + "\n")
        self._list("Label pairs most involved in churning", _parts(missing_pairs, duration))
        self._list("Label names most involved in churning", _parts(missing_names, duration))
        self._list("Most common label pairs", pairs)
        lengths = {name: sum(len(value.encode()) for value in found) for name, found in values.items()}
        self._list("Label names with highest cumulative label value length", lengths)
        self._list("Highest cardinality labels", {name: len(found) for name, found in values.items()})
        metrics = Counter(dict(labels).get(NAME, "") for labels in self._spans)
        self._list("Highest cardinality metric names", metrics)

    def _list(self, title: str, counts: Mapping[str, int]) -> None:
        largest = sorted(counts.items(), key=lambda item: (-item[1], item[0]))[: self._limit]
        self._out.write(f"\n{title}:\n" + "".join(f"{count} {key}\n" for key, count in largest))

    def write_pages(self) -> None:
        """Report how full the pages are. Pages are Sextant's counterpart of chunks."""
        self._out.write("\nCompaction analysis:\n\n")
        pages = [source.pages for source in self._sources if isinstance(source, Block)]
        for title, field in (("samples per page", "samples"), ("bytes per page", "size")):
            self._write_distribution(title, np.concatenate([part[field] for part in pages]).tolist() if pages else [])

    def _write_distribution(self, title: str, counts: list[int]) -> None:
        if not counts:
            self._out.write(f"{title}: N/A\n\n")
            return
        least, maximum = min(counts), max(counts)
        step = 10
        while step < (maximum - least) // 10 and step <= 10_000:
            step *= 10
        self._out.write(f"{title} (min/avg/max): {least}/{sum(counts) // len(counts)}/{maximum}\n")
        buckets = Counter((count - least // step * step) // step for count in counts)
        start = least // step * step
        width = len(str(maximum + step))
        for bucket in range(max(buckets) + 1):
            count = buckets[bucket]
            bar = "#" * (MAX_BAR * count // len(counts))
            first, last = bucket * step + start + 1, (bucket + 1) * step + start
            self._out.write(f"[{first:{width}}, {last:{width}}]: {count:{len(str(len(counts)))}} {bar}\n")
        self._out.write("\n")


def _parts(missing: Mapping[str, int], duration: int) -> dict[str, int]:
    return {key: time // duration for key, time in missing.items()}
