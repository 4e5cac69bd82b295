"""Encodes series as remote write requests of about the maximum size."""

from collections.abc import Iterator
from typing import Any, Final

from sextant.prometheus.textparse.schema import messages
from sextant.telemetry.exporters.prometheusremotewrite.series import AllSeries, Labels, NativeHistogram, Series

_HISTOGRAM: Final = (
    "1 count_int uint64, 3 sum double, 4 schema sint32, 5 zero_threshold double, 6 zero_count_int uint64, "
    "8 negative_spans *BucketSpan, 9 negative_deltas *sint64, 11 positive_spans *BucketSpan, 12 positive_deltas "
    "*sint64, "
    "14 reset_hint int32, 15 timestamp int64, 16 custom_values *double"
)
_V1: Final = messages(
    "prometheus",
    f"""
Label: 1 name string, 2 value string
Sample: 1 value double, 2 timestamp int64
Exemplar: 1 labels *Label, 2 value double, 3 timestamp int64
BucketSpan: 1 offset sint32, 2 length uint32
Histogram: {_HISTOGRAM}
TimeSeries: 1 labels *Label, 2 samples *Sample, 3 exemplars *Exemplar, 4 histograms *Histogram
MetricMetadata: 1 type int32, 2 metric_family_name string, 4 help string, 5 unit string
WriteRequest: 1 timeseries *TimeSeries, 3 metadata *MetricMetadata
""",
)
_V2: Final = messages(
    "io.prometheus.write.v2",
    f"""
Sample: 1 value double, 2 timestamp int64, 3 start_timestamp int64
Exemplar: 1 labels_refs *uint32, 2 value double, 3 timestamp int64
BucketSpan: 1 offset sint32, 2 length uint32
Histogram: {_HISTOGRAM}, 17 start_timestamp int64
Metadata: 1 type int32, 3 help_ref uint32, 4 unit_ref uint32
TimeSeries: 1 labels_refs *uint32, 2 samples *Sample, 3 histograms *Histogram, 4 exemplars *Exemplar, 5 metadata Metadata
Request: 4 symbols *string, 5 timeseries *TimeSeries
""",
)


def requests_v1(series: AllSeries, most_bytes: int, *, has_metadata: bool) -> Iterator[bytes]:
    """Encode for version 1; descriptions of metrics go in requests of their own, after the samples."""
    batch = _V1["WriteRequest"]()
    size = 0
    for labels, one in series.items():
        entry = _V1["TimeSeries"]()
        for name, value in labels:
            entry.labels.add(name=name, value=value)
        _write_samples(entry, one, has_start=False)
        for exemplar in one.exemplars:
            written = entry.exemplars.add(value=exemplar.value, timestamp=exemplar.time)
            for name, value in exemplar.labels:
                written.labels.add(name=name, value=value)
        if size and size + entry.ByteSize() >= most_bytes:
            yield batch.SerializeToString()
            batch, size = _V1["WriteRequest"](), 0
        size += entry.ByteSize()
        batch.timeseries.append(entry)
    yield batch.SerializeToString()
    if has_metadata:
        yield from _metadata(series, most_bytes)


def _metadata(series: AllSeries, most_bytes: int) -> Iterator[bytes]:
    batch = _V1["WriteRequest"]()
    size = 0
    for one in dict.fromkeys(timeseries.description for timeseries in series.values()):
        entry = _V1["MetricMetadata"](type=one.type, metric_family_name=one.name, help=one.help, unit=one.unit)
        if size and size + entry.ByteSize() >= most_bytes:
            yield batch.SerializeToString()
            batch, size = _V1["WriteRequest"](), 0
        size += entry.ByteSize()
        batch.metadata.append(entry)
    yield batch.SerializeToString()


class _Symbols:
    """The symbol table of a remote write 2.0 request. The empty string comes first."""

    def __init__(self) -> None:
        self.numbers = {"": 0}
        self.size = 0

    def of(self, text: str) -> int:
        number = self.numbers.setdefault(text, len(self.numbers))
        if number == len(self.numbers) - 1:
            self.size += len(text)
        return number

    def pairs(self, labels: Labels) -> list[int]:
        return [self.of(text) for pair in labels for text in pair]


def requests_v2(series: AllSeries, most_bytes: int) -> Iterator[bytes]:
    """Encode for version 2, where each text is in a request once."""
    batch = _V2["Request"]()
    symbols, size = _Symbols(), 0
    for labels, one in series.items():
        if size + symbols.size >= most_bytes:
            yield _finished(batch, symbols)
            batch, symbols, size = _V2["Request"](), _Symbols(), 0
        entry = batch.timeseries.add()
        entry.labels_refs.extend(symbols.pairs(labels))
        _write_samples(entry, one, has_start=True)
        for exemplar in one.exemplars:
            refs = symbols.pairs(exemplar.labels)
            entry.exemplars.add(labels_refs=refs, value=exemplar.value, timestamp=exemplar.time)
        entry.metadata.type = one.description.type
        entry.metadata.help_ref = symbols.of(one.description.help)
        entry.metadata.unit_ref = symbols.of(one.description.unit)
        size += entry.ByteSize()
    yield _finished(batch, symbols)


def _finished(batch: Any, symbols: _Symbols) -> bytes:
    batch.symbols.extend(symbols.numbers)
    data: bytes = batch.SerializeToString()
    return data


def _write_samples(entry: Any, one: Series, *, has_start: bool) -> None:
    """Write samples and histograms in the order of their times."""
    for time, value, start in sorted(one.samples, key=lambda sample: sample[0]):
        written = entry.samples.add(value=value, timestamp=time)
        if has_start and start:
            written.start_timestamp = start
    for time, histogram, start in sorted(one.histograms, key=lambda sample: sample[0]):
        written = entry.histograms.add(timestamp=time)
        _write_histogram(written, histogram)
        if has_start and start:
            written.start_timestamp = start


def _write_histogram(target: Any, histogram: NativeHistogram) -> None:
    target.count_int, target.sum, target.schema = histogram.count, histogram.sum, histogram.schema
    target.zero_count_int, target.zero_threshold = histogram.zero_count, histogram.zero_threshold
    target.custom_values.extend(histogram.bounds)
    for name in ("positive", "negative"):
        spans, deltas = getattr(histogram, name)
        for offset, length in spans:
            getattr(target, f"{name}_spans").add(offset=offset, length=length)
        getattr(target, f"{name}_deltas").extend(deltas)
