"""The parser for Prometheus' protobuf exposition format: length-delimited ``MetricFamily`` messages.

It is the only format that carries native histograms. Decoding gives columns of samples, and for each metric a key
that stands for its series. Only keys that are not in the scrape cache are turned into labels.
"""

from collections.abc import Generator, Iterator
from itertools import chain
from typing import Final

import numpy as np
from google.protobuf.message import DecodeError
from librt.strings import BytesWriter

from sextant._shared.promlib.columns.columns import ExemplarColumns, HistogramColumns
from sextant._shared.promlib.columns.histogram_builder import HistogramBuilder
from sextant._shared.promlib.model.batch import ExplicitTimes, Metadata
from sextant._shared.promlib.model.labels import Labels
from sextant._shared.promlib.textparse.classic import Grouping
from sextant._shared.promlib.textparse.columns import (
    Admission,
    AdmitAll,
    Columns,
    ExpositionError,
    Integers,
    Reading,
    SampleLimitError,
    Selection,
    max_entries,
)
from sextant._shared.promlib.textparse.decoding.families import read_families
from sextant._shared.promlib.textparse.decoding.metrics import MetricDecoder, series_of
from sextant._shared.promlib.textparse.type_labels import with_type_labels
from sextant._shared.wire.proto.classes import messages

METRICS_BETWEEN_PAUSES: Final = 200
MAX_BUCKETS: Final = 100_000
"""Maximum number of buckets in one native histogram."""

MESSAGES: Final = messages(
    "io.prometheus.client",
    """
LabelPair: 1 name string, 2 value string
Time: 1 seconds int64, 2 nanos int32
Exemplar: 1 label *LabelPair, 2 value double, 3 timestamp Time
Number: 1 value double, 2 exemplar Exemplar, 3 created_timestamp Time
Quantile: 1 quantile double, 2 value double
Summary: 1 sample_count uint64, 2 sample_sum double, 3 quantile *Quantile, 4 created_timestamp Time
Bucket: 1 cumulative_count uint64, 4 cumulative_count_float double, 2 upper_bound double, 3 exemplar Exemplar
BucketSpan: 1 offset sint32, 2 length uint32
Histogram: 1 sample_count uint64, 4 sample_count_float double, 2 sample_sum double, 3 bucket *Bucket, \
    15 created_timestamp Time, 5 schema sint32, 6 zero_threshold double, 7 zero_count uint64, \
    8 zero_count_float double, 9 negative_span *BucketSpan, 10 negative_delta *sint64, 11 negative_count *double, \
    12 positive_span *BucketSpan, 13 positive_delta *sint64, 14 positive_count *double, 16 exemplars *Exemplar
Metric: 1 label *LabelPair, 2 gauge Number, 3 counter Number, 4 summary Summary, 5 untyped Number, \
    7 histogram Histogram, 6 timestamp_ms int64
MetricFamily: 1 name string, 2 help string, 3 type int32, 4 metric *Metric, 5 unit string
""",
)

type Key = tuple[object, ...]
"""The identity of a family's series: its name, type and unit."""
type _Family = tuple[str, str, str, str, list[bytes]]
"""A family's name, type, help and unit, and the key of each of its metrics."""
type _Series = tuple[Labels | None, ...]
"""The relabeling result for each sample of a metric."""


class ProtobufReader:
    """Parses one target's successive scrape responses in the protobuf format.

    ``admit`` relabels or drops each series. A ``sample_limit`` of 0 means no limit.
    """

    def __init__(
        self,
        admit: Admission | None = None,
        *,
        grouping: Grouping | None = None,
        native_histograms: bool = True,
        sample_limit: int = 0,
    ) -> None:
        self._admit: Admission = admit or AdmitAll()
        self._grouping = grouping or Grouping()
        self._native = native_histograms
        self._limit = sample_limit
        self._families: list[_Family] = []
        self._labels: list[Labels | None] = []
        self._selection = Selection.of([])
        """The previous scrape's families, the labels of each of its samples, and which of these were taken."""
        self._known: dict[Key, dict[bytes, _Series]] = {}
        """The scrape cache, by family and by the key of a metric."""
        self._known_count = 0
        self._same: dict[Labels, Labels] = {}
        self._metadata: dict[str, tuple[str, str, str]] = {}
        """The type, help and unit of each family, as last reported."""

    def reading(self, body: bytes) -> Reading:
        """Parse a protobuf scrape response incrementally, yielding regularly so that the event loop can run."""
        grouping = self._grouping
        decoder = MetricDecoder(
            HistogramBuilder(grouping.finest_schema, grouping.bucket_limit),
            MAX_BUCKETS,
            reads_native=bool(self._native),
            reads_start_times=bool(grouping.start_times),
            converts_classic=bool(grouping.custom_buckets),
            keeps_classic=bool(grouping.keep_classic),
        )
        families: list[_Family] = []
        yield from read_families(bytes(body), decoder, max_entries(self._limit), families)
        columns = _columns(decoder)
        has_changed = families != self._families
        labels = (yield from self._look_up(families, columns.scraped)) if has_changed else self._labels
        for place, refusal in decoder.refusals.items():
            if labels[place] is not None:
                raise ExpositionError(refusal)
        has_duplicates = self._selection.kept > len(self._selection.series)  # timestamps decide among them
        if has_duplicates or (has_changed and labels != self._labels):
            selection = Selection.of(labels, last_counts=columns.times.__contains__)
            if selection.series == self._selection.series:
                selection.series = self._selection.series
            self._selection = selection
        if has_changed:
            self._families, self._labels = families, labels
            columns.metadata = self._new_metadata()
        columns.series, columns.kept = self._selection.series, self._selection.kept
        return columns.among(self._selection.taken, columns.series)

    def _look_up(self, families: list[_Family], scraped: int) -> Generator[None, None, list[Labels | None]]:
        """Return the labels of each sample, or None if it is dropped."""
        if self._known_count + len(self._known) > 2 * (scraped + len(families)) + 1000:
            self._evict(families)
        labels: list[Labels | None] = []
        kept = 0
        for name, kind, _, unit, all_keys in families:
            known = self._known.setdefault((name, kind, unit), {})
            for first in range(0, len(all_keys), METRICS_BETWEEN_PAUSES):
                keys = all_keys[first : first + METRICS_BETWEEN_PAUSES]
                if new_keys := [key for key in keys if key not in known]:
                    yield from self._admit_new(name, Metadata(kind, unit=unit), new_keys, known)
                found = list(chain.from_iterable(map(known.__getitem__, keys)))
                labels += found
                kept += len(found) - found.count(None)
                if self._limit and kept > self._limit:
                    text = f"sample limit exceeded: more than {self._limit} samples"
                    raise SampleLimitError(text, scraped=scraped, kept=kept + scraped - len(labels))
                yield
        return labels

    def _admit_new(
        self, name: str, metadata: Metadata, keys: list[bytes], known: dict[bytes, _Series]
    ) -> Iterator[None]:
        """Relabel the series of a family's new metrics into ``known``. Equal labels become the same object."""
        for key in keys:
            series = []
            try:
                for own in series_of(name, key):
                    labels = self._admit(with_type_labels(own, {name: metadata}) if self._grouping.type_labels else own)
                    series.append(None if labels is None else self._same.setdefault(labels, labels))
                    self._known_count += 1
                    if self._known_count % METRICS_BETWEEN_PAUSES == 0:
                        yield
            except DecodeError as error:
                raise ExpositionError(f'malformed label of metric "{name}": {error}') from error
            known[key] = tuple(series)

    def _evict(self, families: list[_Family]) -> None:
        """Remove all but the metrics of ``families`` from the cache."""
        before, self._known = self._known, {}
        for name, kind, _, unit, keys in families:
            if known := before.get((name, kind, unit)):
                self._known.setdefault((name, kind, unit), {}).update({key: known[key] for key in keys if key in known})
        cached = [labels for known in self._known.values() for series in known.values() for labels in series]
        self._known_count = len(cached)
        self._same = {labels: labels for labels in cached if labels is not None}

    def _new_metadata(self) -> dict[str, Metadata]:
        before = self._metadata
        self._metadata = {name: (kind, text, unit) for name, kind, text, unit, _ in self._families}
        return {name: Metadata(*fields) for name, fields in self._metadata.items() if before.get(name) != fields}


def _columns(decoder: MetricDecoder) -> Columns:
    """Return all decoded samples, without their series."""
    return Columns(
        series=(),
        values=np.frombuffer(decoder.values.getvalue(), "<f8").astype(np.float64),
        scraped=decoder.count,
        histograms=HistogramColumns(_integers(decoder.histogram_places), decoder.histograms),
        times=_times(decoder.times),
        start_times=_times(decoder.start_times),
        exemplars=ExemplarColumns(_integers(decoder.exemplar_places), decoder.exemplars),
    )


def _integers(column: BytesWriter) -> Integers:
    return np.frombuffer(column.getvalue(), "<i8")


def _times(column: BytesWriter) -> ExplicitTimes:
    pairs = _integers(column)
    return ExplicitTimes(pairs[::2].astype(np.int64), pairs[1::2].astype(np.int64))
