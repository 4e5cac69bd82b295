"""The scrape appender, which stores each scrape as one row of the target's sample matrix in the head."""

from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.samples import ABSENT, STALE
from sextant.metrics.tsdb.core.errors import LimitError
from sextant.metrics.tsdb.core.series_set import Times
from sextant.metrics.tsdb.core.shapes import Refs
from sextant.metrics.tsdb.head.column_block import ColumnBlock
from sextant.metrics.tsdb.head.head import NEVER, Head
from sextant.metrics.tsdb.writer import Writer
from sextant.prometheus.model.batch import Batch, ExplicitTimes, Metadata
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels

_NO_TIMES: Final = ExplicitTimes.of({})


class ScrapeAppender:
    """The ``TargetSink`` that appends one target's scrapes to the TSDB.

    Samples with explicit timestamps go to the head's sample buffer, and take no room in the matrix.
    """

    def __init__(self, writer: Writer, labels: Labels) -> None:
        self._writer = writer
        self._labels = labels
        self._head: Head | None = None
        self._panel: ColumnBlock | None = None
        self._series: Sequence[Labels] = ()
        self._refs: Refs = np.zeros(0, np.int32)
        self._stamped: NDArray[np.int64] | None = None
        """The indexes of the series with explicit timestamps, or None if the columns are not assigned yet."""
        self._plain: NDArray[np.intp] = np.zeros(0, np.intp)
        """The indexes of the other series."""
        self._columns: NDArray[np.intp] | None = None
        """The column of each of those in the column block, or None if all series are there, in column order."""
        self._last_time = NEVER
        self._refused: set[int] = set()
        """The indexes of the last batch's samples that were refused. Its stale markers count after its series."""
        self._expected: tuple[Head, dict[int, int]] | None = None
        """References of pre-registered series, by the ``id`` of their labels."""

    def expect(self, series: Sequence[Labels]) -> None:
        """Create in advance the head series that the next scrape batch will contain."""
        if self._expected is None or self._expected[0] is not self._writer.head:
            self._expected = self._writer.head, {}
        refs = self._writer.register(series, keeps_objects=True)
        self._expected[1].update(zip(map(id, series), refs.tolist(), strict=True))

    def write(self, batch: Batch) -> int:
        new = 0
        self._refused.clear()
        if self._writer.head is not self._head and self._last_time > self._writer.newest:
            self._last_time = NEVER  # the clock was set back
        if batch.series is not self._series or self._writer.head is not self._head:
            new = self._enter(batch.series)
        explicit = ExplicitTimes.of(batch.times) if batch.times else _NO_TIMES
        # The end of a target comes late, and must not cut into series that another one has gone on with.
        if batch.time <= self._last_time or not batch.series:
            times = np.full(len(batch.series), batch.time, np.int64)
            times[explicit.places] = explicit.times
            self._write_singly(batch, np.arange(len(times)), times, batch.vanished)
        else:
            if explicit:
                self._write_singly(batch, explicit.places, explicit.times, ())
            self._write_row(batch, self._panel_without(explicit.places))
        for place, exemplars in batch.exemplars.items():
            self._writer.add_exemplars(batch.series[place], exemplars)
        return new

    def accepted(self, batch: Batch) -> Batch:
        if not (refused := self._refused):
            return batch
        kept = [place for place in range(len(batch.series)) if place not in refused]
        vanished = [labels for place, labels in enumerate(batch.vanished, len(batch.series)) if place not in refused]
        return batch.subset(kept, vanished)

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._writer.set_metadata(metric, metadata)

    def close(self) -> None:
        self._head = self._expected = self._panel = None
        self._series = ()

    def _write_row(self, batch: Batch, panel: ColumnBlock) -> None:
        if self._columns is None and not (batch.vanished or batch.histograms) and len(batch.values) == len(panel.refs):
            row, histograms = np.ascontiguousarray(batch.values, np.float64), batch.histograms
        else:
            columns = self._plain if self._columns is None else self._columns
            ended = columns[:0]
            if batch.vanished:
                ended_refs = self._writer.register(batch.vanished)
                self._writer.head.last_histograms.forget(ended_refs)
                ended = self._places_of(panel, ended_refs)
            row = np.full(len(panel.refs), ABSENT)
            row[columns] = batch.values[self._plain]
            histograms = {int(columns[at]): found for at, found in _among(batch.histograms, self._plain).items()}
            row[list(histograms)] = ABSENT
            row[ended] = STALE
        self._writer.add_row(panel, batch.time, row, histograms)
        self._last_time = batch.time

    def _write_singly(self, batch: Batch, places: NDArray[np.intp], times: Times, vanished: Sequence[Labels]) -> None:
        """Append the samples at the ascending indexes ``places`` at ``times``, and stale markers for ``vanished``.

        This is used for samples with explicit timestamps, and for a whole out-of-order scrape.
        """
        refs, values = self._refs[places], batch.values[places]
        if vanished:
            refs = np.concatenate((refs, self._writer.register(vanished)))
            times = np.concatenate((times, np.full(len(vanished), batch.time)))
            values = np.concatenate((values, np.full(len(vanished), STALE)))
        for at, refusal in self._writer.add_samples(refs, times, values, _among(batch.histograms, places)).items():
            self._writer.refused_in_scrapes[refusal] += at < len(places)
            self._refused.add(int(places[at]) if at < len(places) else len(batch.series) + at - len(places))

    def _panel_without(self, stamped: NDArray[np.int64]) -> ColumnBlock:
        """Return the target's sample matrix, with a column for each series but those at the indexes ``stamped``."""
        panel, known = self._panel, self._stamped
        if panel is not None and known is not None and (stamped is known or np.array_equal(stamped, known)):
            return panel
        self._stamped, self._plain = stamped, np.delete(np.arange(len(self._refs)), stamped)
        refs = self._refs[self._plain]
        if panel is None or len(np.union1d(panel.refs, refs)) > 2 * len(refs) + 64:  # most of its columns have ended
            panel = self._panel = self._writer.add_panel(refs)
            self._columns = np.arange(len(refs)) if len(stamped) else None
        else:
            self._columns = self._places_of(panel, refs)
        return panel

    def _enter(self, series: Sequence[Labels]) -> int:
        """Register a target's series after they have changed or the head was replaced.

        Return the number of new series.
        """
        limit = self._writer.options.max_target_series
        if len(series) > limit:
            raise LimitError(
                f"target {dict(self._labels)}: {len(series)} series exceed the limit of {limit} for a target"
            )
        head = self._writer.head
        if head is not self._head:
            if self._head is not None and series is self._series:
                new, refs = 0, self._writer.move(self._head, self._refs, series)
            else:
                new = len(set(series).difference(self._series)) if self._series else len(series)
                refs = self._resolve(series, {})
            self._panel = None
        else:
            refs = self._resolve(series, dict(zip(map(id, self._series), self._refs.tolist(), strict=True)))
            new = len(refs) - int(np.isin(refs, self._refs, assume_unique=True).sum())
        self._stamped = None
        self._head, self._series, self._refs, self._expected = head, series, refs, None
        return new

    def _resolve(self, series: Sequence[Labels], known: dict[int, int]) -> Refs:
        """Return the head references of ``series``, creating new series as needed.

        ``known`` maps the ``id`` of the previous scrape's label sets to their references, which saves looking them up.
        """
        if self._expected is not None and self._expected[0] is self._writer.head:
            known.update(self._expected[1])
        if not known:
            return self._writer.register(series, keeps_objects=True)
        refs: Refs = np.fromiter((known.get(id(labels), -1) for labels in series), np.int32, len(series))
        missing = np.flatnonzero(refs < 0)
        if len(missing):
            refs[missing] = self._writer.register([series[place] for place in missing.tolist()], keeps_objects=True)
        return refs

    def _places_of(self, panel: ColumnBlock, refs: Refs) -> NDArray[np.intp]:
        """Return the column index of each series in the target's sample matrix, adding columns for new series."""
        order = np.argsort(panel.refs)
        at = np.searchsorted(panel.refs, refs, sorter=order)
        at[at == len(order)] = 0
        columns = order[at] if len(order) else np.zeros(len(refs), np.intp)
        is_missing = panel.refs[columns] != refs if len(order) else np.ones(len(refs), np.bool_)
        missing = np.flatnonzero(is_missing)
        if len(missing):
            columns[missing] = np.arange(len(panel.refs), len(panel.refs) + len(missing))
            self._writer.add_columns(panel, refs[missing])
        return columns


def _among(histograms: Mapping[int, Histogram], places: NDArray[np.intp]) -> dict[int, Histogram]:
    """Return the histograms of the series at the indexes ``places``, by their index in ``places``."""
    if not histograms:
        return {}
    return {at: histograms[place] for at, place in enumerate(places.tolist()) if place in histograms}
