"""Encodes series as remote write requests of about the maximum size."""

import sys
from collections.abc import Iterator
from typing import Any

from sextant.compat import add_old_names
from sextant.compat._otlp_metrics.write_series import AllSeries, Labels, NativeHistogram, Series
from sextant.foundation._timeslices import checkpoint
from sextant.prometheus.prompb import V1, V2


def requests_v1(series: AllSeries, max_bytes: int, *, has_metadata: bool) -> Iterator[bytes]:
    """Encode series as remote write 1.0 requests of about ``max_bytes`` each.

    With ``has_metadata``, metric metadata follows the samples, in separate requests.
    """
    batch = V1["WriteRequest"]()
    size = 0
    for labels, one in series.items():
        checkpoint()
        entry = V1["TimeSeries"]()
        for name, value in labels:
            entry.labels.add(name=name, value=value)
        _write_samples(entry, one, has_start=False)
        for exemplar in one.exemplars:
            written = entry.exemplars.add(value=exemplar.value, timestamp=exemplar.time)
            for name, value in exemplar.labels:
                written.labels.add(name=name, value=value)
        if size and size + entry.ByteSize() >= max_bytes:
            yield batch.SerializeToString()
            batch, size = V1["WriteRequest"](), 0
        size += entry.ByteSize()
        batch.timeseries.append(entry)
    yield batch.SerializeToString()
    if has_metadata:
        yield from _metadata(series, max_bytes)


def _metadata(series: AllSeries, max_bytes: int) -> Iterator[bytes]:
    batch = V1["WriteRequest"]()
    size = 0
    for one in dict.fromkeys(timeseries.description for timeseries in series.values()):
        entry = V1["Metadata"](type=one.type, metric_family_name=one.name, help=one.help, unit=one.unit)
        if size and size + entry.ByteSize() >= max_bytes:
            yield batch.SerializeToString()
            batch, size = V1["WriteRequest"](), 0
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


def requests_v2(series: AllSeries, max_bytes: int) -> Iterator[bytes]:
    """Encode series as remote write 2.0 requests of about ``max_bytes`` each, with strings in a symbol table."""
    batch = V2["Request"]()
    symbols, size = _Symbols(), 0
    for labels, one in series.items():
        checkpoint()
        if size + symbols.size >= max_bytes:
            yield _finished(batch, symbols)
            batch, symbols, size = V2["Request"](), _Symbols(), 0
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
    """Write the samples and histograms of the series ``one`` to the protobuf ``entry``, in time order.

    With ``has_start``, start timestamps are written too.
    """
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


add_old_names(sys.modules[__name__])  # the import hook leaves this package out
