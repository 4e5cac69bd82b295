"""The write path: samples go to the WAL and then to the head, on the event loop's thread."""

import errno
import struct
from collections.abc import Callable, Mapping, Sequence
from itertools import repeat
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    ExemplarColumns,
    HistogramColumns,
)
from sextant._shared.promlib.columns.keys import decode_key, decode_keys
from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.keyed import AppendOutcome
from sextant._systems.prometheus.model.samples import ABSENT
from sextant._systems.prometheus.model.storage import Refusal
from sextant._systems.prometheus.tsdb.core.errors import LimitError
from sextant._systems.prometheus.tsdb.core.options import Options
from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.core.shapes import Refs
from sextant._systems.prometheus.tsdb.head.column_block import ColumnBlock
from sextant._systems.prometheus.tsdb.head.exemplars import Exemplars
from sextant._systems.prometheus.tsdb.head.head import NEVER, Head
from sextant._systems.prometheus.tsdb.head.index import UNKNOWN, NewSeries
from sextant._systems.prometheus.tsdb.head.last_timestamps import LastSampleLookup
from sextant._systems.prometheus.tsdb.wal import records
from sextant._systems.prometheus.tsdb.wal.log import WalWriter

MAX_METADATA: Final = 100_000
"""Maximum number of metrics whose metadata is kept."""


class _Samples(NamedTuple):
    """Samples in the order of their arrival, as parallel arrays."""

    refs: Refs
    times: Times
    values: Values


class Writer:
    """The single write path into the head. New series are buffered and written to the WAL with the next record."""

    def __init__(self, options: Options, exemplars: Exemplars, earlier: LastSampleLookup) -> None:
        self.options = options
        self.exemplars = exemplars
        self.metadata: dict[str, Metadata] = {}
        self.head = Head()
        self.newest = NEVER
        """The highest timestamp of all samples, including those in blocks. It follows a clock that is set back."""
        self.refused: dict[Refusal, int] = dict.fromkeys(Refusal, 0)
        self.created_series = 0
        self.refused_in_scrapes: dict[Refusal, int] = dict.fromkeys(Refusal, 0)
        self.accepted = 0
        self.problem = ""
        """The error of the last WAL write, or an empty string."""
        self.is_held = False
        """Whether samples are being rejected for lack of disk space."""
        self._log_error: OSError | None = None
        self._last_sample_lookup = earlier
        self._log: WalWriter | None = None
        self._pending_records: list[bytes] = []
        self._refs_by_key: dict[bytes, int] = {}

    @property
    def log(self) -> WalWriter | None:
        return self._log

    def begin(self, path: Path) -> tuple[Head, WalWriter | None]:
        """Switch to a new head and WAL file, and return the previous ones.

        Raises:
            OSError: the file cannot be created; the previous ones stay in use.

        """
        log = WalWriter(path)
        previous = self.head, self._log
        self.head, self._log, self._pending_records = Head(), log, []
        self._refs_by_key = {}
        self._last_sample_lookup.forget()
        if self._log_error is not None:
            self._log_error, self.problem = None, ""
        return previous

    def refuse_until_begun(self, error: OSError) -> None:
        """Reject samples with ``error``, which kept the first WAL file from being created, until ``begin`` succeeds."""
        self._log_error, self.problem = error, f"samples cannot be taken in: {error}"

    # series

    def register(self, series: Sequence[Labels], *, keeps_objects: bool = False) -> Refs:
        """Return the head references of distinct series, creating new ones as needed.

        ``keeps_objects`` keeps the label objects in the index, so that queries need not rebuild them.

        Raises:
            LimitError: the series limit would be exceeded.

        """
        index = self.head.index
        if index.count + len(series) > self.options.max_series:
            new_count = int((index.find(series) == UNKNOWN).sum())
            if index.count + new_count > self.options.max_series:
                raise LimitError(f"{new_count} new series exceed the limit of {self.options.max_series} series")
        count_before = index.count
        refs, addition = index.resolve(series, keeps_objects=keeps_objects)
        self.created_series += index.count - count_before
        return self._log_new_series(refs, addition)

    def register_keys(
        self, keys: Sequence[bytes], labels_of: Callable[[bytes], Labels], *, keeps_objects: bool = False
    ) -> Refs:
        """Return the head references of series given by keys, which may repeat. Equal series must have equal keys.

        ``labels_of`` decodes a key, once for each head. If it raises an exception, no series is created.

        Raises:
            LimitError: the series limit would be exceeded.

        """
        refs_by_key = self._refs_by_key
        refs: Refs = np.fromiter(map(refs_by_key.get, keys, repeat(UNKNOWN)), np.int32, len(keys))
        missing = np.flatnonzero(refs == UNKNOWN).tolist()
        if missing:
            missing_keys = [keys[index] for index in missing]
            new_keys = list(dict.fromkeys(missing_keys))
            series = decode_keys(new_keys) if labels_of is decode_key else list(map(labels_of, new_keys))
            new_refs = self.register(series, keeps_objects=keeps_objects)
            refs_by_key.update(zip(new_keys, new_refs.tolist(), strict=True))
            refs[missing] = new_refs if len(new_keys) == len(missing) else [refs_by_key[key] for key in missing_keys]
        return refs

    def move(self, before: Head, refs: Refs, series: Sequence[Labels]) -> Refs:
        """Carry series over from the previous head ``before``, and return their references in the current head.

        ``refs`` are their references in ``before``, and ``series`` their labels.
        """
        return self._log_new_series(*self.head.index.adopt(before.index, refs, series))

    def _log_new_series(self, refs: Refs, addition: NewSeries | None) -> Refs:
        if addition is not None:
            self._pending_records.append(records.series_record(addition))
        return refs

    def add_column_block(self, refs: Refs) -> ColumnBlock:
        column_block = self.head.add_column_block(refs)
        self._pending_records.append(records.column_block_record(column_block.number, refs, is_new=True))
        return column_block

    def add_columns(self, column_block: ColumnBlock, refs: Refs) -> None:
        self.head.add_columns(column_block, refs)
        self._pending_records.append(records.column_block_record(column_block.number, refs, is_new=False))

    # samples

    def add_row(
        self, column_block: ColumnBlock, time: int, values: Values, histograms: Mapping[int, Histogram]
    ) -> None:
        """Append one scrape to the WAL and to the target's column block in the head.

        ``time`` must be later than all its other rows.

        Raises:
            OSError: nothing was appended.

        """
        if histograms:
            histograms = self.head.last_histograms.with_hints(column_block.refs, histograms)
        self._write(
            records.row_record(
                column_block.number, column_block.count, time, values, column_block.key_row(), histograms
            )
        )
        self.head.add_row(column_block, time, values, histograms)
        self._record_appended(len(values), time)

    def add_samples(
        self,
        refs: Refs,
        times: Sequence[int] | Times,
        values: Sequence[float] | Values,
        histograms: Mapping[int, Histogram],
    ) -> dict[int, Refusal]:
        """Append individual samples, given as parallel arrays of series references, timestamps and values.

        Return why samples were rejected, by sample index. ``histograms`` is also keyed by sample index.

        Raises:
            OSError: nothing was appended.

        """
        if not len(refs):
            return {}
        histograms = HistogramColumns.of(histograms)
        samples = _Samples(refs, np.asarray(times, np.int64), np.array(values, np.float64))
        samples.values[histograms.places] = ABSENT
        min_valid_time = self._min_valid_time()
        last_times, last_values = self._predecessors(samples, max(int(samples.times.min()), min_valid_time))
        is_accepted = (samples.times > last_times) & (samples.times >= min_valid_time)
        refusals: dict[int, Refusal] = {}
        late: list[int] = []
        if not is_accepted.all():
            is_repeated = (samples.times == last_times) & (samples.values.view(np.int64) == last_values.view(np.int64))
            is_repeated[histograms.places] = False
            irregular_refs = refs[~(is_accepted | is_repeated)]
            if len(irregular_refs):
                indexes = np.flatnonzero(np.isin(refs, irregular_refs))
                is_accepted[indexes] = False
                in_order, late, refusals = self._check_each(samples, histograms, indexes, last_times, last_values)
                is_accepted[in_order + late] = True
        if is_accepted.any():
            self._append_accepted(samples, histograms, np.flatnonzero(is_accepted), late)
        return refusals

    def _predecessors(self, samples: _Samples, since: int) -> tuple[Times, Values]:
        """Return the timestamp and value that precede each sample in its series: in ``samples``, or else stored."""
        if (samples.refs[1:] > samples.refs[:-1]).all():  # as in most scrapes
            return self._newest(samples.refs, since)
        order = np.argsort(samples.refs, kind="stable")
        refs = samples.refs[order]
        is_first = np.append(True, refs[1:] != refs[:-1])
        times, values = np.empty_like(samples.times), np.empty_like(samples.values)
        times[order[1:]], values[order[1:]] = samples.times[order[:-1]], samples.values[order[:-1]]
        firsts = order[is_first]
        times[firsts], values[firsts] = self._newest(refs[is_first], since)
        return times, values

    def _check_each(
        self,
        samples: _Samples,
        histograms: HistogramColumns,
        indexes: NDArray[np.intp],
        last_times: Times,
        last_values: Values,
    ) -> tuple[list[int], list[int], dict[int, Refusal]]:
        """Check the samples at ``indexes``, which are all samples of their series, one after another.

        Return the indexes of those accepted in order, of those accepted out of order, and of those rejected.
        """
        min_valid_time = self._min_valid_time()
        newest: dict[int, tuple[int, float]] = {}
        newest_stored: dict[int, int] = {}
        in_order: list[int] = []
        late: list[int] = []
        refusals: dict[int, Refusal] = {}
        columns = (*samples, last_times, last_values)
        rows = zip(indexes.tolist(), *(column[indexes].tolist() for column in columns), strict=True)
        for index, ref, time, value, stored_time, stored_value in rows:
            last_time, last_value = newest.setdefault(ref, (stored_time, stored_value))
            is_valid_alone = time > newest_stored.setdefault(ref, stored_time) and time >= min_valid_time
            if time > last_time and time >= min_valid_time:
                newest[ref] = time, value
                in_order.append(index)
            elif time == last_time:
                if not self._is_repeated(ref, value, last_value, histograms.packed_at(index)):
                    refusals[index] = Refusal.DUPLICATE
            elif (reason := self._late_refusal(time)) is not None:
                refusals[index] = reason
            else:
                late.append(index)
            if index in refusals:
                self.refused[refusals[index]] += 1
                if is_valid_alone:
                    refusals[index] = Refusal.SUPERSEDED
        return in_order, late, refusals

    def _newest(self, refs: Refs, since: int) -> tuple[Times, Values]:
        """Return the timestamp and value of each series' newest sample.

        Older heads and blocks are searched only from ``since`` on.
        """
        times, values = self.head.newest(refs)
        not_in_head = np.flatnonzero(times == NEVER)
        if len(not_in_head):
            earlier = self._last_sample_lookup.last_samples(self.head, refs[not_in_head], since, self.newest)
            for index, (time, value, histogram) in earlier.items():
                times[not_in_head[index]], values[not_in_head[index]] = time, value
                if histogram is not None:
                    self.head.last_histograms.remember(int(refs[not_in_head[index]]), histogram)
        return times, values

    def _append_accepted(
        self, samples: _Samples, histograms: HistogramColumns, accepted: NDArray[np.intp], late: Sequence[int]
    ) -> None:
        """Append the samples at the ascending indexes ``accepted``. Those at ``late`` are out of order."""
        refs, times, values = samples.refs[accepted], samples.times[accepted], samples.values[accepted]
        accepted_histograms = histograms if len(accepted) == len(samples.refs) else histograms.among(accepted)
        self.head.last_histograms.forget(np.delete(refs, accepted_histograms.places) if accepted_histograms else refs)
        if accepted_histograms:
            accepted_histograms = self.head.last_histograms.with_hints(
                refs, accepted_histograms, set(np.searchsorted(accepted, late).tolist())
            )
        self._write(records.samples_record(refs, times, values, accepted_histograms))
        self.head.add_loose(refs, times, values, accepted_histograms)
        self._record_appended(len(accepted), int(times.max()))

    def _is_repeated(self, ref: int, value: float, last_value: float, histogram: bytes | None) -> bool:
        if histogram is None:
            return struct.pack("d", value) == struct.pack("d", last_value)  # -0 is not 0, nor a stale marker NaN
        return self.head.last_histograms.is_last(ref, histogram)

    def _min_valid_time(self) -> int:
        """Return the minimum valid timestamp for an in-order sample."""
        return self.newest - self.options.min_block_duration // 2 if self.newest != NEVER else NEVER

    def _late_refusal(self, time: int) -> Refusal | None:
        window = self.options.out_of_order_window
        if window > 0:
            return None if time >= self.newest - window else Refusal.TOO_OLD
        return Refusal.OUT_OF_BOUNDS if time < self._min_valid_time() else Refusal.OUT_OF_ORDER

    def _record_appended(self, samples: int, newest: int) -> None:
        self.accepted += samples
        self.newest = max(self.newest, newest)

    # deletions, exemplars and metadata

    def delete(self, refs: Refs, start: int, end: int) -> None:
        """Delete the head's existing samples of the series ``refs`` from ``start`` to ``end``.

        Newer samples are kept, even if ``end`` is in the future. As in Prometheus, the tombstone also hides samples
        that arrive out of order later.
        """
        ends = np.minimum(self.head.newest(refs)[0], end)
        for last in np.unique(ends[ends >= start]).tolist():
            deleted_refs = refs[ends == last]
            self._write(records.deletion_record(deleted_refs, start, last))
            self.head.delete(deleted_refs, start, last)

    def add_exemplar_columns(self, keys: list[bytes], exemplars: ExemplarColumns) -> AppendOutcome:
        """Append those exemplars that are new. ``keys`` has the encoded labels of each one's series."""
        if not (exemplars and self.exemplars.is_enabled):
            return AppendOutcome({}, exemplars)
        rows, late_rows = self.exemplars.sift(keys, exemplars.packed, self.options.out_of_order_window)
        new_keys, new = [keys[row] for row in rows], [exemplars.packed[row] for row in rows]
        if new:
            self._write(records.packed_exemplars_record(new_keys, new))
            self.exemplars.add_packed(new_keys, new)
        places = exemplars.places
        return AppendOutcome({}, ExemplarColumns.in_order(places[rows], new), places[late_rows].tolist())

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        if self.metadata.get(metric) == metadata or (
            len(self.metadata) >= MAX_METADATA and metric not in self.metadata
        ):
            return
        self._pending_records.append(records.metadata_record(metric, metadata))
        self.metadata[metric] = metadata

    def _write(self, record: bytes) -> None:
        try:
            self._check_backpressure()
            if self._log is not None:
                self._log.append([*self._pending_records, record])
        except OSError as exc:
            self.problem = f"samples cannot be taken in: {exc}"
            raise
        self.problem = ""
        self._pending_records.clear()

    def _check_backpressure(self) -> None:
        if self._log_error is not None:
            raise OSError(self._log_error.errno, self._log_error.strerror, self._log_error.filename)
        if self.is_held:
            raise OSError(errno.ENOSPC, "too many samples wait to be written to blocks")
