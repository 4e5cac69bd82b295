"""The parser for Prometheus' protobuf exposition format: length-delimited ``MetricFamily`` messages.

It is the only format that carries native histograms.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
from google.protobuf.message import DecodeError

from sextant.prometheus.model.batch import Exemplar, Metadata
from sextant.prometheus.model.histogram import CounterResetHint, Histogram
from sextant.prometheus.model.labels import NAME, Labels, labels_of
from sextant.prometheus.textparse.classic import Grouping, with_custom_buckets
from sextant.prometheus.textparse.columns import (
    Admission,
    AdmitAll,
    Columns,
    ExpositionError,
    Reading,
    SampleLimitError,
    Selection,
    max_entries,
)
from sextant.prometheus.textparse.delimited import messages_in, pieces_of
from sextant.prometheus.textparse.label_floats import format_float
from sextant.prometheus.textparse.type_labels import with_type_labels
from sextant.wire.proto.classes import messages

METRICS_BETWEEN_PAUSES: Final = 200
MAX_BUCKETS: Final = 100_000
"""Maximum number of buckets in one native histogram."""

_SCHEMAS: Final = range(-4, 53)
_TYPES: Final = ("counter", "gauge", "summary", "untyped", "histogram", "gaugehistogram")
_COUNTER, _GAUGE, _SUMMARY, _UNTYPED, _HISTOGRAM, _GAUGE_HISTOGRAM = range(6)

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

Key = tuple[object, ...]
"""The identity of a series: family, suffix, labels and bound."""


@dataclass(slots=True)
class _Found:
    """Accumulates the samples of one protobuf scrape, by sample index, before relabeling."""

    keys: list[Key] = field(default_factory=list)
    values: list[float] = field(default_factory=list)
    histograms: dict[int, Histogram] = field(default_factory=dict)
    times: dict[int, int] = field(default_factory=dict)
    start_times: dict[int, int] = field(default_factory=dict)
    exemplars: dict[int, Sequence[Exemplar]] = field(default_factory=dict)
    metadata: dict[str, Metadata] = field(default_factory=dict)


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
        self._keys: list[Key] = []
        self._selection = Selection.of([])
        self._known: dict[Key, Labels | None] = {}
        self._same: dict[Labels, Labels] = {}
        self._families: dict[str, Metadata] = {}

    def reading(self, body: bytes) -> Reading:
        """Parse a protobuf scrape response incrementally, yielding regularly so that the event loop can run."""
        found = _Found()
        limit = max_entries(self._limit)
        for step, _ in enumerate(self._read_metrics(body, found), 1):
            if max(step, count := len(found.keys)) > limit:
                self._families.clear()
                raise SampleLimitError(f"sample limit exceeded: more than {limit} entries", scraped=count, kept=count)
            if step % METRICS_BETWEEN_PAUSES == 0:
                yield
        if found.keys != self._keys:
            yield from self._select(found)
        return self._columns(found)

    def _read_metrics(self, body: bytes, found: _Found) -> Iterator[None]:
        """Parse the metrics of ``body`` into ``found``, yielding control after each metric and each empty family."""
        for family in _families(body):
            if not family.metric:
                yield
                continue
            self._note_metadata(family, found)
            for metric in family.metric:
                self._read_metric(family, metric, found)
                yield

    def _select(self, found: _Found) -> Iterator[None]:
        """Resolve the samples' labels when the series differ from those of the previous scrape."""
        labels: list[Labels | None] = []
        kept = 0
        for place, key in enumerate(found.keys):
            if key not in self._known:
                own = _labels_of_key(key)
                admitted = self._admit(with_type_labels(own, self._families) if self._grouping.type_labels else own)
                self._known[key] = None if admitted is None else self._same.setdefault(admitted, admitted)
            labels.append(self._known[key])
            kept += labels[-1] is not None
            if self._limit and kept > self._limit:
                self._forget_old(found)
                raise SampleLimitError(
                    f"sample limit exceeded: more than {self._limit} samples",
                    scraped=len(found.keys),
                    kept=kept + len(found.keys) - place - 1,
                )
            if place % METRICS_BETWEEN_PAUSES == 0:
                yield
        self._keys = found.keys
        self._selection = Selection.of(labels, last_counts=found.times.__contains__)
        self._forget_old(found)

    def _forget_old(self, found: _Found) -> None:
        if max(len(self._known), len(self._families)) > 2 * len(found.keys) + 1000:
            self._known = {key: self._known[key] for key in found.keys if key in self._known}
            self._same = {labels: labels for labels in self._known.values() if labels is not None}
            self._families = {
                name: self._families[name] for key in found.keys if (name := str(key[0])) in self._families
            }

    def _columns(self, found: _Found) -> Columns:
        selection = self._selection
        places = selection.places()

        def by_series(by_place: dict[int, Any]) -> dict[int, Any]:
            return by_place if places is None else {places[p]: item for p, item in by_place.items() if p in places}

        return Columns(
            series=selection.series,
            values=selection.take(np.array(found.values, dtype=np.float64)),
            scraped=len(found.keys),
            kept=selection.kept,
            histograms=by_series(found.histograms),
            times=by_series(found.times),
            start_times=by_series(found.start_times),
            exemplars=by_series(found.exemplars),
            metadata=found.metadata,
        )

    def _note_metadata(self, family: Any, found: _Found) -> None:
        kind = _TYPES[family.type] if family.type != _UNTYPED else "unknown"
        metadata = Metadata(kind, family.help, family.unit)
        if self._families.get(family.name) != metadata:
            self._families[family.name] = found.metadata[family.name] = metadata

    def _read_metric(self, family: Any, metric: Any, found: _Found) -> None:
        first = len(found.keys)
        base = (family.name, tuple((pair.name, pair.value) for pair in metric.label))
        source = getattr(metric, ("counter", "gauge", "summary", "untyped", "histogram", "histogram")[family.type])
        if family.type == _SUMMARY:
            _add_summary(base, source, found)
        elif family.type in (_HISTOGRAM, _GAUGE_HISTOGRAM):
            self._add_histogram(base, source, found, is_gauge=family.type == _GAUGE_HISTOGRAM)
        else:
            if source.HasField("exemplar"):
                found.exemplars[first] = tuple(_exemplars([source.exemplar]))
            _add(found, (*base, "", ""), source.value)
        count = range(first, len(found.keys))
        if metric.timestamp_ms:
            found.times.update(dict.fromkeys(count, metric.timestamp_ms))
        if (
            self._grouping.start_times
            and family.type not in (_GAUGE, _UNTYPED)
            and source.HasField("created_timestamp")
        ):
            found.start_times.update(dict.fromkeys(count, _milliseconds(source.created_timestamp)))

    def _add_histogram(self, base: Key, source: Any, found: _Found, *, is_gauge: bool) -> None:
        grouping = self._grouping
        is_native = self._native and bool(
            source.positive_span or source.negative_span or source.zero_threshold > 0 or source.zero_count > 0
        )
        converted = None
        if is_native:
            converted = _native_histogram(str(base[0]), source, is_gauge=is_gauge)
        elif grouping.custom_buckets:
            converted = _custom_histogram(source, is_gauge=is_gauge)
        if converted is None or (grouping.keep_classic and (source.bucket or not is_native)):
            _add_classic(base, source, found)
        if converted is not None:
            place = len(found.keys)
            found.histograms[place] = converted
            exemplars = source.exemplars or [bucket.exemplar for bucket in source.bucket if bucket.HasField("exemplar")]
            # one without a time could not be told from the same one scraped again
            stamped = tuple(exemplar for exemplar in _exemplars(exemplars) if exemplar.time)
            if stamped:
                found.exemplars[place] = stamped
            _add(found, (*base, "", ""), 0.0)


def _families(body: bytes) -> Iterator[Any]:
    """Decode the ``MetricFamily`` messages of a response.

    A large family is yielded in several parts, each with a subset of its metrics.
    """
    for at, message in messages_in(body):
        head: dict[str, Any] = {}
        for piece in pieces_of(message):
            family = MESSAGES["MetricFamily"](**head)
            try:
                family.MergeFromString(piece)
            except DecodeError as exc:
                raise ExpositionError(f"malformed metric family at byte {at}: {exc}") from exc
            if family.metric and not family.name:
                raise ExpositionError("invalid metric name: ")
            if family.metric and not 0 <= family.type < len(_TYPES):
                raise ExpositionError(f'unknown metric type for metric "{family.name}": {family.type}')
            head = {"name": family.name, "help": family.help, "type": family.type}
            yield family


def _add(found: _Found, key: Key, value: float) -> None:
    found.keys.append(key)
    found.values.append(value)


def _add_summary(base: Key, source: Any, found: _Found) -> None:
    _add(found, (*base, "_count", ""), source.sample_count)
    _add(found, (*base, "_sum", ""), source.sample_sum)
    for quantile in source.quantile:
        _add(found, (*base, "quantile", quantile.quantile), quantile.value)


def _add_classic(base: Key, source: Any, found: _Found) -> None:
    count = source.sample_count_float or source.sample_count
    _add(found, (*base, "_count", ""), count)
    _add(found, (*base, "_sum", ""), source.sample_sum)
    for bucket in source.bucket:
        bound = bucket.upper_bound
        if bucket.HasField("exemplar"):
            found.exemplars[len(found.keys)] = tuple(_exemplars([bucket.exemplar]))
        _add(found, (*base, "_bucket", bound), bucket.cumulative_count_float or bucket.cumulative_count)
        if bound == math.inf:
            return
    _add(found, (*base, "_bucket", math.inf), count)


def _labels_of_key(key: Key) -> Labels:
    """Return the labels of a series.

    Raises:
        ExpositionError: a label name is duplicated.

    """
    name, pairs, suffix, bound = key
    assert isinstance(pairs, tuple)
    labels = dict(pairs)
    if len(labels) != len(pairs):
        raise ExpositionError(f"label names are not unique: invalid sample of {name}: {pairs}")
    if isinstance(bound, float):
        labels["quantile" if suffix == "quantile" else "le"] = format_float(bound)
    labels[NAME] = f"{name}{'' if suffix == 'quantile' else suffix}"
    return tuple(sorted(labels.items()))


def _milliseconds(time: Any) -> int:
    return int(time.seconds * 1000 + time.nanos // 1_000_000)


def _exemplars(sources: Iterable[Any]) -> Iterator[Exemplar]:
    for source in sources:
        time = _milliseconds(source.timestamp) if source.HasField("timestamp") else 0
        yield Exemplar(labels_of((pair.name, pair.value) for pair in source.label), source.value, time)


def _custom_histogram(source: Any, *, is_gauge: bool) -> Histogram | None:
    bounds = [bucket.upper_bound for bucket in source.bucket]
    counts = [float(bucket.cumulative_count_float or bucket.cumulative_count) for bucket in source.bucket]
    count = float(source.sample_count_float or source.sample_count)
    return with_custom_buckets(bounds, counts, count, source.sample_sum, is_gauge=is_gauge)


def _native_histogram(name: str, source: Any, *, is_gauge: bool) -> Histogram:
    if source.schema not in _SCHEMAS:
        raise ExpositionError(f'histogram "{name}": invalid schema {source.schema}')
    if source.sample_count_float < 0 or source.zero_count_float < 0:
        raise ExpositionError(f'histogram "{name}": observation count is negative')
    has_floats = bool(
        source.sample_count_float > 0 or source.zero_count_float > 0 or source.positive_count or source.negative_count
    )
    sides = {}
    for side in ("positive", "negative"):
        counts = (
            getattr(source, f"{side}_count") if has_floats else np.cumsum(getattr(source, f"{side}_delta")).tolist()
        )
        sides[side] = _buckets(f'histogram "{name}": {side} side', getattr(source, f"{side}_span"), counts)
    return Histogram(
        schema=source.schema,
        count=source.sample_count_float if has_floats else float(source.sample_count),
        sum=source.sample_sum,
        zero_threshold=source.zero_threshold,
        zero_count=source.zero_count_float if has_floats else float(source.zero_count),
        positive=sides["positive"],
        negative=sides["negative"],
        reset_hint=CounterResetHint.GAUGE if is_gauge else CounterResetHint.UNKNOWN,
    )


def _buckets(side: str, spans: Any, counts: Sequence[float]) -> dict[int, float]:
    wanted = sum(span.length for span in spans)
    if wanted != len(counts) or wanted > MAX_BUCKETS:
        raise ExpositionError(f"{side}: spans require {wanted} buckets, have {len(counts)}")
    if min(counts, default=0) < 0:
        raise ExpositionError(f"{side}: observation count is negative")
    if any(span.offset < 0 for span in spans[1:]):
        raise ExpositionError(f"{side}: a span's offset is negative")
    indices: list[int] = []
    at = 0
    for span in spans:
        at += span.offset
        indices.extend(range(at, at + span.length))
        at += span.length
    return {index: float(count) for index, count in zip(indices, counts, strict=True) if count}
