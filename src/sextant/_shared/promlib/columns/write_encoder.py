"""Encodes remote write 1.0 and 2.0 requests from keys and packed values, with a ``TimeSeries`` for each sample.

The module is meant to be compiled by mypyc, and also runs as it is.
"""

from collections.abc import Callable
from typing import final

from librt.strings import BytesWriter, read_i64_le
from mypy_extensions import i64

from sextant._shared.promlib.columns import packed
from sextant._shared.promlib.columns import write_fields as fields
from sextant._shared.promlib.columns.keys import next_label
from sextant._shared.promlib.columns.packed import bucket_offsets
from sextant._shared.wire.protobuf.reader import next_field
from sextant._shared.wire.protobuf.writer import (
    varint_size,
    write_bytes,
    write_fixed64,
    write_header,
    write_int,
    write_varint,
    zigzag,
)


def encode_histogram(histogram: bytes, time: i64, start: i64) -> bytes:
    """Encode a ``Histogram`` message. Counts are written as floats, which every receiver must accept."""
    out = BytesWriter()
    first, middle, end = bucket_offsets(histogram)
    write_fixed64(out, fields.COUNT_FLOAT, read_i64_le(histogram, packed.COUNT_AT))
    write_fixed64(out, fields.SUM, read_i64_le(histogram, packed.SUM_AT))
    write_int(out, fields.SCHEMA, zigzag(read_i64_le(histogram, packed.SCHEMA_AT)))
    write_fixed64(out, fields.ZERO_THRESHOLD, read_i64_le(histogram, packed.ZERO_THRESHOLD_AT))
    write_fixed64(out, fields.ZERO_COUNT_FLOAT, read_i64_le(histogram, packed.ZERO_COUNT_AT))
    if middle < end:
        _write_spans(out, fields.NEGATIVE_SPAN, histogram, middle, end)
        write_bytes(out, fields.NEGATIVE_COUNTS, histogram[end + middle - first :])
    if first < middle:
        _write_spans(out, fields.POSITIVE_SPAN, histogram, first, middle)
        write_bytes(out, fields.POSITIVE_COUNTS, histogram[end : end + middle - first])
    write_int(out, fields.RESET_HINT, histogram[0])
    write_int(out, fields.HISTOGRAM_TIME, time)
    if first > packed.BOUNDS_AT:
        write_bytes(out, fields.CUSTOM_VALUES, histogram[packed.BOUNDS_AT : first])
    if start:
        write_int(out, fields.HISTOGRAM_START, start)
    return out.getvalue()


def histogram_fields(histograms: list[bytes], times: list[int]) -> bytes:
    """Encode the ``histograms`` of a version 1.0 ``TimeSeries``."""
    out = BytesWriter()
    for row, histogram in enumerate(histograms):
        write_bytes(out, fields.V1_HISTOGRAM, encode_histogram(histogram, times[row], 0))
    return out.getvalue()


def _write_spans(out: BytesWriter, tag: i64, histogram: bytes, at: i64, end: i64) -> None:
    previous_end: i64 = 0
    while at < end:
        first = read_i64_le(histogram, at)
        length: i64 = 0
        while at < end and read_i64_le(histogram, at) == first + length:
            length += 1
            at += 8
        offset = zigzag(first - previous_end)
        write_header(out, tag, 2 + varint_size(offset) + varint_size(length))
        write_int(out, fields.SPAN_OFFSET, offset)
        write_int(out, fields.SPAN_LENGTH, length)
        previous_end = first + length


@final
class RequestEncoder:
    """Encodes one request. ``describe`` gives version 2.0 the type number, help and unit for a series name."""

    def __init__(self, describe: Callable[[str], tuple[int, str, str]], *, is_second: bool) -> None:
        self.describe = describe
        self._is_second = is_second
        self._out = BytesWriter()
        self._series = BytesWriter()
        self._scratch = BytesWriter()
        self.symbols: dict[bytes, int] = {b"": 0}
        self._label_refs: dict[bytes, int] = {}
        """For each encoded label, the reference of its name in the upper 32 bits, and that of its value below."""
        self._name_ref: i64 = -1
        """The reference of ``__name__``, once a label has had that name."""
        self._metadata: dict[bytes, bytes] = {}
        """The ``metadata`` field for each encoded label that names a series."""

    def add(
        self,
        keys: list[bytes],
        times: bytes,
        values: bytes,
        starts: bytes,
        histograms: tuple[list[int], list[bytes]],
        exemplars: tuple[list[int], list[bytes]],
    ) -> None:
        """Add samples. Their numbers are the bytes of arrays, and ``starts`` may be empty.

        ``histograms`` and ``exemplars`` each have ascending sample indexes, and a packed value for each.
        """
        histogram_places, packed_histograms = histograms
        exemplar_places, packed_exemplars = exemplars
        series = self._series
        next_histogram = next_exemplar = 0
        for place, key in enumerate(keys):
            series.truncate(0)
            metadata = self._write_labels(series, key, 0)
            time = read_i64_le(times, 8 * place)
            start: i64 = 0
            if self._is_second and len(starts):
                start = read_i64_le(starts, 8 * place)
            is_histogram = next_histogram < len(histogram_places) and histogram_places[next_histogram] == place
            if is_histogram:
                tag = fields.V2_HISTOGRAM if self._is_second else fields.V1_HISTOGRAM
                write_bytes(series, tag, encode_histogram(packed_histograms[next_histogram], time, start))
                next_histogram += 1
            else:
                _write_sample(series, read_i64_le(values, 8 * place), time, start)
                self._emit(metadata)
            first_exemplar = next_exemplar
            while next_exemplar < len(exemplar_places) and exemplar_places[next_exemplar] == place:
                self._write_exemplar(packed_exemplars[next_exemplar])
                next_exemplar += 1
            # A float's exemplars get an entry of their own. It repeats the sample, as 2.0 knows no entry without one.
            if is_histogram or next_exemplar > first_exemplar:
                self._emit(metadata)

    def finish(self) -> bytes:
        """Return the uncompressed request."""
        if not self._is_second:
            return self._out.getvalue()
        table = BytesWriter()
        for symbol in self.symbols:
            write_bytes(table, fields.V2_SYMBOL, symbol)
        return table.getvalue() + self._out.getvalue()

    def _emit(self, metadata: bytes) -> None:
        tag = fields.V2_TIMESERIES if self._is_second else fields.V1_TIMESERIES
        write_header(self._out, tag, len(self._series) + len(metadata))
        self._out.write(self._series.getvalue())
        self._out.write(metadata)

    def _write_exemplar(self, exemplar: bytes) -> None:
        out = BytesWriter()
        self._write_labels(out, exemplar, packed.EXEMPLAR_LABELS_AT)
        write_fixed64(out, fields.EXEMPLAR_VALUE, read_i64_le(exemplar, packed.EXEMPLAR_VALUE_AT))
        write_int(out, fields.EXEMPLAR_TIME, read_i64_le(exemplar, 0))
        write_bytes(self._series, fields.V2_EXEMPLAR if self._is_second else fields.V1_EXEMPLAR, out.getvalue())

    def _write_labels(self, out: BytesWriter, data: bytes, at: i64) -> bytes:
        """Write the labels of the key that starts at ``at``. Return the ``metadata`` field of their series, if any."""
        metadata = b""
        if not self._is_second:
            out.write(data[at:] if at else data)
            return metadata
        refs = self._scratch
        refs.truncate(0)
        while at < len(data):
            end = next_field(data, at, len(data))[2]
            label = data[at:end]
            known = self._label_refs.get(label)
            both: i64 = self._add_label(label) if known is None else i64(known)
            write_varint(refs, both >> 32)
            write_varint(refs, both & 0xFFFF_FFFF)
            if both >> 32 == self._name_ref:
                metadata = self._metadata[label]
            at = end
        write_bytes(out, fields.LABELS, refs.getvalue())
        return metadata

    def _add_label(self, label: bytes) -> i64:
        name_start, name_end, value_start, end = next_label(label, 0)
        name, value = label[name_start:name_end], label[value_start:end]
        name_ref = i64(self._refer(name))
        both = name_ref << 32 | i64(self._refer(value))
        self._label_refs[label] = both
        if name == b"__name__":
            self._name_ref = name_ref
            self._metadata[label] = self._metadata_field(value)
        return both

    def _metadata_field(self, name: bytes) -> bytes:
        kind, help_text, unit = self.describe(name.decode())
        help_ref, unit_ref = self._refer(help_text.encode()), self._refer(unit.encode())
        out = BytesWriter()
        write_header(out, fields.V2_METADATA, 3 + varint_size(kind) + varint_size(help_ref) + varint_size(unit_ref))
        write_int(out, fields.METADATA_TYPE, kind)
        write_int(out, fields.METADATA_HELP_REF, help_ref)
        write_int(out, fields.METADATA_UNIT_REF, unit_ref)
        return out.getvalue()

    def _refer(self, symbol: bytes) -> int:
        return self.symbols.setdefault(symbol, len(self.symbols))


def _write_sample(out: BytesWriter, value_bits: i64, time: i64, start: i64) -> None:
    size = 10 + varint_size(time)
    if start:
        size += 1 + varint_size(start)
    write_header(out, fields.SAMPLE, size)
    write_fixed64(out, fields.SAMPLE_VALUE, value_bits)
    write_int(out, fields.SAMPLE_TIME, time)
    if start:
        write_int(out, fields.SAMPLE_START, start)
