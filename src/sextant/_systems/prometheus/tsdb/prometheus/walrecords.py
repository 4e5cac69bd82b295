"""Replays the records of Prometheus' WAL into a head."""

import struct
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from enum import IntEnum
from itertools import accumulate, islice
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import HistogramColumns
from sextant._shared.promlib.model.batch import Exemplar, Metadata
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._systems.prometheus.model.samples import ABSENT, STALE, STALE_BITS
from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.core.shapes import Refs
from sextant._systems.prometheus.tsdb.head.head import NEVER, Head
from sextant._systems.prometheus.tsdb.head.index import UNKNOWN
from sextant._systems.prometheus.tsdb.prometheus.blockfiles import PART_CHUNKS
from sextant._systems.prometheus.tsdb.prometheus.chunks import decode_chunks
from sextant._systems.prometheus.tsdb.prometheus.decoding import Decoder
from sextant._systems.prometheus.tsdb.prometheus.repeated_scrapes import RepeatedScrapes
from sextant._systems.prometheus.tsdb.prometheus.samplerecords import (
    SampleHeaderDecoder,
    decode_samples,
    decode_samples_2,
)
from sextant._systems.prometheus.tsdb.prometheus.series_refs import SeriesRefs

MAX_WAITING_BYTES: Final = 256 << 10
"""Bytes of sample records that are buffered and then decoded together."""
PART_SAMPLES: Final = 500_000
PART_SAMPLES_PER_SERIES: Final = 16
"""A streaming replay hands over its head once the samples in it exceed both numbers."""
MAX_EXEMPLARS: Final = 100_000
"""How many of the newest exemplars are kept: Prometheus' default for ``max_exemplars``."""

_SCRAPED_PER_SORTED: Final = 4
"""So many samples of repeated scrapes take the memory of one that must be sorted, and count as one in a part."""
_SERIES_AT_ONCE: Final = 8192
_EVICTION: Final = (NEVER, -NEVER - 1)
"""The tombstone that Prometheus logs for a series that it has moved from the head to a block."""
_EVICTED: Final = UNKNOWN - 1

_TYPES: Final = ("unknown", "counter", "gauge", "histogram", "gaugehistogram", "summary", "info", "stateset")


class Kind(IntEnum):
    """The record type, which is the first byte of a record."""

    SERIES = 1
    SAMPLES = 2
    TOMBSTONES = 3
    EXEMPLARS = 4
    MAPPED = 5
    METADATA = 6
    HISTOGRAMS = 7
    FLOAT_HISTOGRAMS = 8
    CUSTOM_HISTOGRAMS = 9
    CUSTOM_FLOAT_HISTOGRAMS = 10
    SAMPLES_2 = 11
    HISTOGRAMS_2 = 12
    FLOAT_HISTOGRAMS_2 = 13
    LEAST_TIME = 14


_HISTOGRAMS: Final = (Kind.HISTOGRAMS, Kind.CUSTOM_HISTOGRAMS, Kind.HISTOGRAMS_2)
_FLOAT_HISTOGRAMS: Final = (Kind.FLOAT_HISTOGRAMS, Kind.CUSTOM_FLOAT_HISTOGRAMS, Kind.FLOAT_HISTOGRAMS_2)


INDEX_KINDS: Final = frozenset({Kind.SERIES, Kind.TOMBSTONES, Kind.METADATA, Kind.LEAST_TIME})
"""The record types that a streaming replay must read before any sample: they decide which samples count."""


class WalReplayer:
    """Replays Prometheus WAL records into a head.

    With ``spill``, memory is bounded: the head is passed to it and replaced by an empty one whenever it is full. All
    records of the ``INDEX_KINDS`` must then be read first.
    """

    def __init__(self, report: Callable[[str], None], spill: Callable[[Head], None] | None = None) -> None:
        self.head = Head()
        self.metadata: dict[str, Metadata] = {}
        self.min_valid_time = NEVER
        """Older samples are skipped: blocks cover that time, and what they lack has been deleted."""
        self._exemplar_ring: deque[tuple[Labels, Exemplar]] = deque(maxlen=MAX_EXEMPLARS)
        self._report = report
        self._spill = spill
        self._refs = SeriesRefs()
        self._scrapes = RepeatedScrapes(self._refs)
        self._pending_series: dict[int, Labels] = {}
        self._unsorted: list[tuple[Refs, Times, Values]] = []
        """Decoded floats in the order of the log. Sorting a whole part by series is much cheaper than merging."""
        self._unsorted_count = 0
        self._pending_records: list[bytes] = []
        self._pending_bytes = 0

    @property
    def exemplars(self) -> list[tuple[Labels, Exemplar]]:
        """The newest exemplars, in the order of the log."""
        return list(self._exemplar_ring)

    def read(self, records: Iterable[bytes]) -> None:
        for record in records:
            try:
                self._replay_record(record)
            except (ValueError, LookupError, struct.error) as exc:
                self._report(f"a record of kind {record[0] if record else 0} cannot be read: {exc}")
            self._spill_if_full()
        self.flush()

    def _spill_if_full(self) -> None:
        full = self.head
        held = self._unsorted_count + (full.sample_count if self._spill else 0)
        held += self._scrapes.waiting_samples // _SCRAPED_PER_SORTED
        if held <= max(PART_SAMPLES, PART_SAMPLES_PER_SERIES * full.index.count):
            return
        self.flush()
        if self._spill:
            self.head = Head()
            self.head.index, self.head.deletions = full.index, full.deletions
            self._spill(full)

    def _replay_record(self, record: bytes) -> None:
        kind = Kind(record[0])
        if kind is not Kind.SERIES or len(self._pending_series) >= _SERIES_AT_ONCE:
            self._add_pending_series()
        if kind is Kind.SAMPLES:
            self._replay_samples(record)
        elif kind is Kind.SAMPLES_2:
            self._add_samples(*decode_samples_2(record), {})
        elif kind is Kind.SERIES:
            self._replay_series(Decoder(record, 1))
        elif kind in _HISTOGRAMS or kind in _FLOAT_HISTOGRAMS:
            self._replay_histograms(record, kind)
        elif kind is Kind.TOMBSTONES:
            self._replay_tombstones(Decoder(record, 1))
        elif kind is Kind.EXEMPLARS:
            self._replay_exemplars(Decoder(record, 1))
        elif kind is Kind.METADATA:
            self._replay_metadata(Decoder(record, 1))
        elif kind is Kind.LEAST_TIME:
            self.min_valid_time = max(self.min_valid_time, Decoder(record, 1).signed(8))

    def _replay_samples(self, record: bytes) -> None:
        if self._scrapes.take(record, self.min_valid_time):
            return
        self._pending_records.append(record)
        self._pending_bytes += len(record)
        if self._pending_bytes > MAX_WAITING_BYTES:
            self._decode_pending()

    def flush(self) -> None:
        """Add everything that was read to the head."""
        self._add_pending_series()
        self._decode_pending()
        self._sort_into_head()
        self._scrapes.flush(self.head)

    def _sort_into_head(self) -> None:
        if not self._unsorted:
            return
        refs, times, values = map(np.concatenate, zip(*self._unsorted, strict=True))
        self._unsorted, self._unsorted_count = [], 0
        # A stable argsort, but numpy sorts plain numbers several times faster.
        order = (refs.astype(np.int64) << 32) | np.arange(len(refs))
        order.sort()
        refs = (order >> 32).astype(np.int32)
        order &= 0xFFFF_FFFF
        times = times.take(order)
        values = values.take(order)
        self.head.add_loose(refs, times, values, {})

    def _decode_pending(self) -> None:
        waiting, self._pending_records, self._pending_bytes = self._pending_records, [], 0
        try:
            self._add_samples(*decode_samples(waiting), {})
        except ValueError:
            # One record is truncated: decode them one by one, to keep the others.
            for record in waiting:
                try:
                    self._add_samples(*decode_samples([record]), {})
                except ValueError as exc:
                    self._report(f"a record of samples cannot be read: {exc}")

    def _replay_series(self, decoder: Decoder) -> None:
        labels_by_wal_ref: dict[int, Labels] = {}
        while not decoder.is_at_end:
            wal_ref = decoder.number(8)
            labels_by_wal_ref[wal_ref] = decoder.labels()
        self._pending_series |= labels_by_wal_ref

    def _add_pending_series(self) -> None:
        if not self._pending_series:
            return
        labels_by_wal_ref, self._pending_series = self._pending_series, {}
        unique = list(dict.fromkeys(labels_by_wal_ref.values()))
        refs, _ = self.head.index.resolve(unique)
        ref_of = dict(zip(unique, refs.tolist(), strict=True))
        for wal_ref, labels in labels_by_wal_ref.items():
            self._refs.set(wal_ref, ref_of[labels])
        self._scrapes.forget()

    def _labels(self, wal_ref: int) -> Labels:
        """Return the labels of the WAL's series ``wal_ref``, or none if it is unknown or evicted."""
        ref = self._refs.get(wal_ref)
        return self.head.labels(np.array([ref], np.int32))[0] if ref > UNKNOWN else ()

    def _add_samples(
        self, wal_refs: NDArray[np.int64], times: Times, values: Values, histograms: Mapping[int, Histogram]
    ) -> None:
        """Add samples to the head. ``wal_refs`` are the WAL's series references, parallel to ``times`` and ``values``.

        ``histograms`` is keyed by sample index.
        """
        if not len(wal_refs):
            return
        refs = self._refs.get_all(wal_refs)
        is_valid = times >= self.min_valid_time
        if orphans := np.count_nonzero(is_valid & (refs == UNKNOWN)):
            self._report(f"{orphans} samples belong to series that are not in the log")
        accepted = np.flatnonzero(is_valid & (refs > UNKNOWN))
        histograms = HistogramColumns.of(histograms).among(accepted)
        if len(accepted) < len(refs):
            refs, times, values = refs[accepted], times[accepted], values[accepted]
        if histograms:
            self.head.add_loose(refs, times, values, histograms)
        elif len(refs):
            self._unsorted.append((refs, times, values))
            self._unsorted_count += len(refs)

    def _replay_histograms(self, record: bytes, kind: Kind) -> None:
        decoder = Decoder(record, 1)
        headers = SampleHeaderDecoder(decoder) if kind in (Kind.HISTOGRAMS_2, Kind.FLOAT_HISTOGRAMS_2) else None
        base = (0, 0) if headers or decoder.is_at_end else (decoder.signed(8), decoder.signed(8))
        refs_and_times: list[tuple[int, int]] = []
        histograms: dict[int, Histogram] = {}
        values: list[float] = []
        while not decoder.is_at_end:
            refs_and_times.append(
                headers.next() if headers else (base[0] + decoder.varint(), base[1] + decoder.varint())
            )
            histogram = read_histogram(decoder, is_float=kind in _FLOAT_HISTOGRAMS)
            is_stale = struct.pack(">d", histogram.sum) == STALE_BITS.to_bytes(8, "big")
            if not is_stale:
                histograms[len(values)] = histogram
            values.append(STALE if is_stale else ABSENT)
        if refs_and_times:
            wal_refs, times = np.array(refs_and_times, np.int64).T
            self._add_samples(wal_refs, times, np.array(values), histograms)

    def add_chunks(self, chunks: Iterable[tuple[int, int, memoryview]]) -> None:
        """Add head chunks, each given as WAL series reference, encoding and data."""
        known_chunks = (chunk for chunk in chunks if self._refs.get(chunk[0]) != UNKNOWN)
        while part := list(islice(known_chunks, PART_CHUNKS)):
            samples = decode_chunks(
                [(chunk_index, encoding, data) for chunk_index, (_, encoding, data) in enumerate(part)]
            )
            samples.values[list(samples.histograms)] = ABSENT
            wal_refs = np.array([wal_ref for wal_ref, _, _ in part], np.int64)
            self._add_samples(wal_refs[samples.refs], samples.times, samples.values, samples.histograms)
            self._sort_into_head()
            self._spill_if_full()

    def _replay_tombstones(self, decoder: Decoder) -> None:
        self.flush()
        deleted: dict[tuple[int, int], set[int]] = {}
        while not decoder.is_at_end:
            wal_ref, interval = decoder.number(8), (decoder.varint(), decoder.varint())
            if interval == _EVICTION:
                self._refs.set(wal_ref, _EVICTED)  # the same labels may come back under a new reference
                self._scrapes.forget()
            elif self._refs.get(wal_ref) > UNKNOWN:
                deleted.setdefault(interval, set()).add(self._refs.get(wal_ref))
        for (start, end), refs in deleted.items():
            self.head.delete(np.array(sorted(refs), np.int32), start, end)

    def _replay_exemplars(self, decoder: Decoder) -> None:
        base_ref, base_time = decoder.signed(8), decoder.signed(8)
        while not decoder.is_at_end:
            wal_ref, time = base_ref + decoder.varint(), base_time + decoder.varint()
            value, labels = decoder.float(), decoder.labels()
            if time >= self.min_valid_time and (series_labels := self._labels(wal_ref)):
                self._exemplar_ring.append((series_labels, Exemplar(labels, value, time)))

    def _replay_metadata(self, decoder: Decoder) -> None:
        while not decoder.is_at_end:
            wal_ref, type_ = decoder.uvarint(), decoder.byte()
            fields = {decoder.text(): decoder.text() for _ in range(decoder.uvarint())}
            metric = dict(self._labels(wal_ref)).get(NAME)
            if metric:
                name = _TYPES[type_] if type_ < len(_TYPES) else _TYPES[0]
                self.metadata[metric] = Metadata(name, fields.get("HELP", ""), fields.get("UNIT", ""))


def read_histogram(decoder: Decoder, *, is_float: bool) -> Histogram:
    hint, schema, threshold = decoder.byte(), decoder.varint(), decoder.float()
    read_count = decoder.float if is_float else decoder.uvarint
    zero_count, count, total = float(read_count()), float(read_count()), decoder.float()
    spans = [[(decoder.varint(), decoder.uvarint()) for _ in range(decoder.uvarint())] for _ in range(2)]
    sides: list[dict[int, float]] = []
    for side in spans:
        size = decoder.uvarint()
        if is_float:
            counts = [decoder.float() for _ in range(size)]
        else:
            counts = [float(value) for value in accumulate(decoder.varint() for _ in range(size))]
        buckets: list[int] = []
        end = 0
        for offset, length in side:
            end += offset
            buckets += range(end, end + min(length, size))
            end += length
        sides.append({bucket: value for bucket, value in zip(buckets, counts, strict=True) if value})
    custom = tuple(decoder.float() for _ in range(decoder.uvarint())) if schema == CUSTOM_BUCKETS else ()
    positive, negative = sides
    return Histogram(schema, count, total, threshold, zero_count, positive, negative, custom, CounterResetHint(hint))
