"""The scrape appender, which stores each scrape as one row of the target's column block in the head."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import NO_EXEMPLARS, NO_HISTOGRAMS, ExemplarColumns, HistogramColumns
from sextant._shared.promlib.columns.keys import encode_key
from sextant._shared.promlib.model.batch import Batch, ExplicitTimes, Metadata, indexes_in
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.samples import ABSENT, STALE
from sextant._systems.prometheus.tsdb.core.errors import LimitError
from sextant._systems.prometheus.tsdb.core.series_set import Times
from sextant._systems.prometheus.tsdb.core.shapes import Refs
from sextant._systems.prometheus.tsdb.head.column_block import ColumnBlock
from sextant._systems.prometheus.tsdb.head.head import NEVER, Head
from sextant._systems.prometheus.tsdb.writer import Writer

_NO_TIMES: Final = ExplicitTimes.of({})


class ScrapeAppender:
    """The ``TargetSink`` that appends one target's scrapes to the TSDB.

    Samples with explicit timestamps go to the head's sample buffer, and take no room in the column block.
    """

    def __init__(self, writer: Writer, labels: Labels) -> None:
        self._writer = writer
        self._labels = labels
        self._head: Head | None = None
        self._column_block: ColumnBlock | None = None
        self._series: Sequence[Labels] = ()
        self._refs: Refs = np.zeros(0, np.int32)
        self._timestamped_indexes: NDArray[np.int64] | None = None
        """The indexes of the series with explicit timestamps, or None if the columns are not assigned yet."""
        self._row_indexes: NDArray[np.intp] = np.zeros(0, np.intp)
        """The indexes of the other series, whose samples make up a row of the column block."""
        self._columns: NDArray[np.intp] | None = None
        """The column of each of those in the column block, or None if all series are there, in column order."""
        self._last_time = NEVER
        self._refused: set[int] = set()
        """The indexes of the last batch's samples that were refused. Its stale markers count after its series."""
        self._preregistered: tuple[Head, dict[int, int]] | None = None
        """References of pre-registered series, by the ``id`` of their labels."""
        self._keys: dict[int, bytes] = {}
        """The encoded labels of the series that have had exemplars, by their reference in the current head."""
        self._new_exemplars = NO_EXEMPLARS

    def expect(self, series: Sequence[Labels]) -> None:
        """Create in advance the head series that the next scrape batch will contain."""
        if self._preregistered is None or self._preregistered[0] is not self._writer.head:
            self._preregistered = self._writer.head, {}
        refs = self._writer.register(series, keeps_objects=True)
        self._preregistered[1].update(zip(map(id, series), refs.tolist(), strict=True))

    def write(self, batch: Batch) -> int:
        new_series = 0
        self._refused.clear()
        if self._writer.head is not self._head and self._last_time > self._writer.newest:
            self._last_time = NEVER  # the clock was set back
        stale_refs = self._last_refs(batch.vanished) if batch.vanished else self._refs[:0]
        if batch.series is not self._series or self._writer.head is not self._head:
            new_series = self._register_series(batch.series)
        explicit = ExplicitTimes.of(batch.times) if batch.times else _NO_TIMES
        # A removed target's stale markers (a batch without series) are written late. As individual samples they are
        # checked for order, so they cannot mark a series stale that another target has continued since.
        if batch.time <= self._last_time or not batch.series:
            times = np.full(len(batch.series), batch.time, np.int64)
            times[explicit.places] = explicit.times
            self._write_samples(batch, np.arange(len(times)), times, batch.vanished)
        else:
            if explicit:
                self._write_samples(batch, explicit.places, explicit.times, ())
            self._write_row(batch, self._assign_columns(explicit.places, len(stale_refs)), stale_refs)
        self._new_exemplars = self._write_exemplars(batch) if batch.exemplars else NO_EXEMPLARS
        return new_series

    def _write_exemplars(self, batch: Batch) -> ExemplarColumns:
        """Append a batch's exemplars, and return those that are new."""
        exemplars = ExemplarColumns.of(batch.exemplars)
        refs = self._refs[exemplars.places].tolist()
        for ref, place in zip(refs, exemplars.places.tolist(), strict=True):
            if ref not in self._keys:
                self._keys[ref] = encode_key(batch.series[place])
        return self._writer.add_exemplar_columns([self._keys[ref] for ref in refs], exemplars).new_exemplars

    def accepted(self, batch: Batch) -> Batch:
        if batch.exemplars:
            batch = replace(batch, exemplars=self._new_exemplars)
        if not (refused := self._refused):
            return batch
        accepted_indexes = [series_index for series_index in range(len(batch.series)) if series_index not in refused]
        vanished = [
            labels
            for series_index, labels in enumerate(batch.vanished, len(batch.series))
            if series_index not in refused
        ]
        return batch.subset(accepted_indexes, vanished)

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._writer.set_metadata(metric, metadata)

    def close(self) -> None:
        self._head = self._preregistered = self._column_block = None
        self._series = ()

    def _write_row(self, batch: Batch, column_block: ColumnBlock, stale_refs: Refs) -> None:
        """Append a row. ``stale_refs`` has the reference of each vanished series, or -1 if it must be looked up."""
        if (
            self._columns is None
            and not (batch.vanished or batch.histograms)
            and len(batch.values) == len(column_block.refs)
        ):
            row, histograms = np.ascontiguousarray(batch.values, np.float64), NO_HISTOGRAMS
        else:
            columns = self._row_indexes if self._columns is None else self._columns
            stale_columns = columns[:0]
            if batch.vanished:
                self._register_unknown(batch.vanished, stale_refs, keeps_objects=False)
                self._writer.head.last_histograms.forget(stale_refs)
                stale_columns = self._columns_of(column_block, stale_refs)
            row = np.full(len(column_block.refs), ABSENT)
            row[columns] = batch.values[self._row_indexes]
            histograms = HistogramColumns.of(batch.histograms).among(self._row_indexes).moved(columns)
            row[histograms.places] = ABSENT
            row[stale_columns] = STALE
        self._writer.add_row(column_block, batch.time, row, histograms)
        self._last_time = batch.time

    def _write_samples(
        self, batch: Batch, series_indexes: NDArray[np.intp], times: Times, vanished: Sequence[Labels]
    ) -> None:
        """Append the samples at the ascending ``series_indexes`` at ``times``, and stale markers for ``vanished``.

        This is used for samples with explicit timestamps, and for a whole out-of-order scrape.
        """
        refs, values = self._refs[series_indexes], batch.values[series_indexes]
        if vanished:
            refs = np.concatenate((refs, self._writer.register(vanished)))
            times = np.concatenate((times, np.full(len(vanished), batch.time)))
            values = np.concatenate((values, np.full(len(vanished), STALE)))
        for sample_index, refusal in self._writer.add_samples(
            refs, times, values, HistogramColumns.of(batch.histograms).among(series_indexes)
        ).items():
            self._writer.refused_in_scrapes[refusal] += sample_index < len(series_indexes)
            self._refused.add(
                int(series_indexes[sample_index])
                if sample_index < len(series_indexes)
                else len(batch.series) + sample_index - len(series_indexes)
            )

    def _assign_columns(self, timestamped: NDArray[np.int64], stale_count: int) -> ColumnBlock:
        """Return the target's column block, with a column for each series not in ``timestamped``."""
        column_block, previous = self._column_block, self._timestamped_indexes
        if (
            column_block is not None
            and previous is not None
            and (timestamped is previous or np.array_equal(timestamped, previous))
        ):
            return column_block
        self._timestamped_indexes, self._row_indexes = timestamped, np.delete(np.arange(len(self._refs)), timestamped)
        refs = self._refs[self._row_indexes]
        if column_block is None or _has_mostly_ended(column_block, refs, stale_count):
            column_block = self._column_block = self._writer.add_column_block(refs)
            self._columns = np.arange(len(refs)) if len(timestamped) else None
        else:
            self._columns = self._columns_of(column_block, refs)
        return column_block

    def _register_series(self, series: Sequence[Labels]) -> int:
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
                new_series, refs = 0, self._writer.move(self._head, self._refs, series)
            else:
                new_series = len(set(series).difference(self._series)) if self._series else len(series)
                refs = self._resolve(series)
            self._column_block = None
            self._keys = {}
        else:
            refs = self._resolve(series)
            new_series = len(refs) - int(np.isin(refs, self._refs, assume_unique=True).sum())
        self._timestamped_indexes = None
        self._head, self._series, self._refs, self._preregistered = head, series, refs, None
        return new_series

    def _last_refs(self, series: Sequence[Labels]) -> Refs:
        """Return the head references of those of ``series`` that were in the last batch, and -1 for the others."""
        previous = self._series if self._writer.head is self._head else ()
        refs: Refs = np.append(self._refs, np.int32(-1))[indexes_in(previous, series)]
        return refs

    def _resolve(self, series: Sequence[Labels]) -> Refs:
        """Return the head references of ``series``, creating new series as needed."""
        refs = self._last_refs(series)
        if self._preregistered is not None and self._preregistered[0] is self._writer.head:
            refs_by_id, unknown = self._preregistered[1], np.flatnonzero(refs < 0)
            refs[unknown] = [refs_by_id.get(id(series[series_index]), -1) for series_index in unknown.tolist()]
        self._register_unknown(series, refs, keeps_objects=True)
        return refs

    def _register_unknown(self, series: Sequence[Labels], refs: Refs, *, keeps_objects: bool) -> None:
        """Replace each -1 in ``refs`` with the head reference of the series at that index."""
        missing = np.flatnonzero(refs < 0)
        if len(missing):
            refs[missing] = self._writer.register(
                [series[series_index] for series_index in missing.tolist()], keeps_objects=keeps_objects
            )

    def _columns_of(self, column_block: ColumnBlock, refs: Refs) -> NDArray[np.intp]:
        """Return the column index of each series in the target's column block, adding columns for new series."""
        order = np.argsort(column_block.refs, kind="stable")  # nearly sorted
        positions = column_block.refs[order].searchsorted(refs)
        positions[positions == len(order)] = 0
        columns = order[positions] if len(order) else np.zeros(len(refs), np.intp)
        is_missing = column_block.refs[columns] != refs if len(order) else np.ones(len(refs), np.bool_)
        missing = np.flatnonzero(is_missing)
        if len(missing):
            columns[missing] = np.arange(len(column_block.refs), len(column_block.refs) + len(missing))
            self._writer.add_columns(column_block, refs[missing])
        return columns


def _has_mostly_ended(column_block: ColumnBlock, refs: Refs, stale_count: int) -> bool:
    """Whether a new column block for the series ``refs`` and some stale markers would be less than half as wide."""
    new_count = int(np.isin(refs, column_block.refs, assume_unique=True, invert=True).sum())
    return len(column_block.refs) + new_count > 2 * (len(refs) + stale_count) + 64
