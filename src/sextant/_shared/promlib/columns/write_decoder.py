"""Decodes remote write 1.0 and 2.0 requests into columns.

A malformed message is a ``DecodeError``. An invalid series, histogram or exemplar is left out and noted as a problem.
The module is meant to be compiled by mypyc, and also runs as it is.
"""

from typing import Final, final

from google.protobuf.message import DecodeError
from librt.strings import BytesWriter, read_f64_le, read_i64_le, write_i64_le
from mypy_extensions import i64

from sextant._shared.promlib.columns import write_fields as fields
from sextant._shared.promlib.columns.errors import HistogramError
from sextant._shared.promlib.columns.histogram_builder import HistogramBuilder
from sextant._shared.promlib.columns.packed import pack_exemplar
from sextant._shared.promlib.columns.write_labels import BAD_REFERENCE, REPEATED_NAME, LabelReader, utf8
from sextant._shared.wire.protobuf.reader import (
    DELIMITED,
    VARINT,
    checked_field,
    read_i64,
    refuse_known,
    unsigned_float,
    unzigzag,
)

MAX_BUCKETS: Final = 100_000
"""The limit for each side of a histogram."""
MAX_PROBLEMS: Final = 20
"""How many problems are kept. The others are only counted."""
_FREE_EXPANSION: Final = 256 * 1024 * 1024
_EXPANSION_FACTOR: Final = 16
"""What a request may expand to: a fixed number of bytes, plus this multiple of its size.

Each use of a symbol counts, and a series' labels count for each of its exemplars, beside which the WAL repeats them.
For a sample they are only compared, and count a sixteenth.
"""
_SHOWN_REFS: Final = 128
_STEP_BYTES: Final = 128 * 1024
_LOW_32_BITS: Final = 0xFFFF_FFFF
_GAUGE_HINT: Final = 3
_STALE_BITS: Final[i64] = 0x7FF0_0000_0000_0002


@final
class RequestDecoder:
    """Decodes one request into its public attributes. Call ``step`` until it returns False."""

    def __init__(self, data: bytes, *, is_second: bool, needs_names: bool = True) -> None:
        self.keys: list[bytes] = []
        self.times = BytesWriter()
        self.values = BytesWriter()
        self.start_times = BytesWriter()
        """A key and three numbers of 8 bytes for each sample. Version 1.0 has no start times."""
        self.histogram_places: list[int] = []
        self.histograms: list[bytes] = []
        self.stale_histogram_places: list[int] = []
        """These samples become float stale markers."""
        self.exemplar_places: list[int] = []
        self.exemplars: list[bytes] = []
        self.lone_exemplars: dict[bytes, list[bytes]] = {}
        """The exemplars of entries without a sample, by the key of their series."""
        self.metadata_messages: list[bytes] = []
        self.metadata_refs: dict[int, tuple[int, int, int]] = {}
        """Version 2.0's type, help reference and unit reference, by the reference of a series' name."""
        self.problems: list[tuple[str, bytes | None]] = []
        """Messages, each with the key of the series that ends it, if one does."""
        self.problem_count = 0
        self.labels = LabelReader(data, _FREE_EXPANSION + _EXPANSION_FACTOR * len(data))
        self._data = data
        self._is_second = is_second
        self._needs_names = needs_names
        self._builder = HistogramBuilder()
        self._at: i64 = 0
        self._is_reading_symbols = is_second
        self._key = b""
        self._is_valid = False
        """Whether the current series is. If not, its fields are only checked for their form."""

    def step(self) -> bool:
        """Decode a part of the request, and return whether more remains. Between steps, other threads can run."""
        data, at = self._data, self._at
        end: i64 = len(data)
        while at < end and at - self._at < _STEP_BYTES:
            tag, start, at = checked_field(data, at, end)
            if self._is_reading_symbols:  # a pass of its own, as they may follow the series
                if tag == fields.V2_SYMBOL:
                    self.labels.symbols.append(utf8(data, start, at))
            elif self._is_second:
                if tag == fields.V2_TIMESERIES:
                    self._read_series(start, at, fields.V2_HISTOGRAM, fields.V2_EXEMPLAR)
                elif tag != fields.V2_SYMBOL:
                    _check_top_field(tag)
            elif tag == fields.V1_TIMESERIES:
                self._read_series(start, at, fields.V1_HISTOGRAM, fields.V1_EXEMPLAR)
            elif tag == fields.V1_METADATA:
                self.metadata_messages.append(data[start:at])
            else:
                _check_top_field(tag)
        if at == end and self._is_reading_symbols:
            self._is_reading_symbols = False
            at = 0
        self._at = at
        return at < end

    def _note(self, problem: str, key: bytes | None) -> None:
        self.problem_count += 1
        if self.problem_count <= MAX_PROBLEMS:
            self.problems.append((problem, key))

    def _read_key(self, start: i64, end: i64) -> bytes:
        return self.labels.read_v2(start, end) if self._is_second else self.labels.read_v1(start, end)

    def _read_series(self, at: i64, end: i64, histogram_tag: i64, exemplar_tag: i64) -> None:
        """Read a ``TimeSeries`` in the order in which Prometheus appends it: floats, histograms, exemplars."""
        data = self._data
        self._key = self._read_key(at, end)
        self._is_valid = self._check_labels()
        at = self.labels.rest_at
        if self._is_second:
            self._read_metadata(at, end)
        first_place = len(self.keys)
        histograms_at = exemplars_at = end
        while at < end:
            tag, start, field_end = checked_field(data, at, end)
            if tag == fields.SAMPLE:
                self._read_sample(start, field_end)
            elif tag == histogram_tag and histograms_at == end:
                histograms_at = at
            elif tag == exemplar_tag and exemplars_at == end:
                exemplars_at = at
            elif tag & 7 != DELIMITED and not (self._is_second and tag == fields.V2_LABEL_REF):
                refuse_known(tag, 4)
            at = field_end
        is_empty = len(self.keys) == first_place and histograms_at == end and exemplars_at == end
        if is_empty and self._is_second and self._is_valid:
            self._note("TimeSeries must contain at least one sample or histogram for series", self._key)
        while histograms_at < end:
            tag, start, histograms_at = checked_field(data, histograms_at, end)
            if tag == histogram_tag:
                self._read_histogram(start, histograms_at)
        while exemplars_at < end:
            tag, start, exemplars_at = checked_field(data, exemplars_at, end)
            if tag == exemplar_tag:
                self._read_exemplar(start, exemplars_at, has_sample=len(self.keys) > first_place)

    def _check_labels(self) -> bool:
        labels = self.labels
        if labels.fault == BAD_REFERENCE:
            refs = list(labels.refs[:_SHOWN_REFS])
            self._note(f"parsing labels for series {refs}: reference beyond the symbols", None)
        elif labels.fault == REPEATED_NAME:
            self._note("invalid labels for series, a label stands in it twice:", self._key)
        elif labels.fault or (self._needs_names and not labels.has_name):
            self._note("invalid metric name or labels, got", self._key)
        else:
            return True
        return False

    def _read_metadata(self, at: i64, end: i64) -> None:
        data, symbols = self._data, self.labels.symbols
        kind = help_ref = unit_ref = 0
        while at < end:
            outer_tag, inner, at = checked_field(data, at, end)
            while outer_tag == fields.V2_METADATA and inner < at:
                tag, start, inner = checked_field(data, inner, at)
                if tag == fields.METADATA_TYPE:
                    kind = int(read_i64(data, start, inner)[0] & _LOW_32_BITS)
                elif tag == fields.METADATA_HELP_REF:
                    help_ref = int(read_i64(data, start, inner)[0] & _LOW_32_BITS)
                elif tag == fields.METADATA_UNIT_REF:
                    unit_ref = int(read_i64(data, start, inner)[0] & _LOW_32_BITS)
        if not self._is_valid or not (kind or help_ref or unit_ref):
            return
        if help_ref >= len(symbols) or unit_ref >= len(symbols):
            self._is_valid = False
            self._note("parsing metadata: reference beyond the symbols for series", self._key)
        else:
            self.metadata_refs[int(self.labels.name_ref)] = kind, help_ref, unit_ref

    def _read_sample(self, at: i64, end: i64) -> None:
        data = self._data
        value_bits: i64 = 0
        time: i64 = 0
        start_time: i64 = 0
        while at < end:
            tag, start, at = checked_field(data, at, end)
            if tag == fields.SAMPLE_VALUE:
                value_bits = read_i64_le(data, start)
            elif tag == fields.SAMPLE_TIME:
                time, at = read_i64(data, start, at)
            elif tag == fields.SAMPLE_START:
                start_time, at = read_i64(data, start, at)
            else:
                refuse_known(tag, 2)
        if self._is_valid:
            self._add_sample(value_bits, time, start_time)

    def _add_sample(self, value_bits: i64, time: i64, start_time: i64) -> None:
        self.labels.charge(len(self._key) >> 4)
        self.keys.append(self._key)
        write_i64_le(self.values, value_bits)
        write_i64_le(self.times, time)
        if self._is_second:
            write_i64_le(self.start_times, start_time)

    def _read_histogram(self, at: i64, end: i64) -> None:
        time, start_time, sum_bits = fill_builder(self._builder, self._data, at, end)
        if not self._is_valid:
            return
        if sum_bits == _STALE_BITS:
            self.stale_histogram_places.append(len(self.keys))
        else:
            try:
                histogram = self._builder.finish()
            except HistogramError as error:
                self._note(f"{error} for series", self._key)
                return
            if len(self._builder.positive.counts) > MAX_BUCKETS or len(self._builder.negative.counts) > MAX_BUCKETS:
                self._note(f"histogram has more than {MAX_BUCKETS} buckets for series", self._key)
                return
            self.histograms.append(histogram)
            self.histogram_places.append(len(self.keys))
        self._add_sample(sum_bits, time, start_time)

    def _read_exemplar(self, at: i64, end: i64, *, has_sample: bool) -> None:
        data = self._data
        key = self._read_key(at, end)
        at = self.labels.rest_at
        value = 0.0
        time: i64 = 0
        while at < end:
            tag, start, at = checked_field(data, at, end)
            if tag == fields.EXEMPLAR_VALUE:
                value = read_f64_le(data, start)
            elif tag == fields.EXEMPLAR_TIME:
                time, at = read_i64(data, start, at)
            elif tag != fields.LABELS and not (self._is_second and tag == fields.V2_LABEL_REF):
                refuse_known(tag, 3)
        if not self._is_valid or self.labels.fault == REPEATED_NAME:  # Prometheus only leaves that out of its count
            return
        self.labels.charge(len(self._key))
        if self.labels.fault == BAD_REFERENCE:
            self._note("parsing exemplar: reference beyond the symbols for series", self._key)
        elif has_sample:
            self.exemplar_places.append(len(self.keys) - 1)
            self.exemplars.append(pack_exemplar(key, value, time))
        else:
            self.lone_exemplars.setdefault(self._key, []).append(pack_exemplar(key, value, time))


def _check_top_field(tag: i64) -> None:
    """Refuse the data of the other protocol version, and a mistyped field. Cortex's field 2, the source, is skipped."""
    if tag in (fields.V1_TIMESERIES, fields.V2_TIMESERIES):
        raise DecodeError("the request is of another version of remote write than its content type says")
    if tag >> 3 != 2 and tag & 7 != DELIMITED:
        refuse_known(tag, 5)


def fill_builder(builder: HistogramBuilder, data: bytes, at: i64, end: i64) -> tuple[i64, i64, i64]:
    """Read a ``Histogram`` message. Return its timestamp, its start timestamp and the bits of its sum."""
    builder.reset()
    time: i64 = 0
    start_time: i64 = 0
    sum_bits: i64 = 0
    number: i64 = 0
    has_float_zero_count = False
    while at < end:
        tag, start, at = checked_field(data, at, end)
        if tag & 7 == VARINT:
            number, at = read_i64(data, start, at)
        if tag in (fields.COUNT_INT, fields.COUNT_FLOAT):
            builder.is_float = tag == fields.COUNT_FLOAT
            builder.count = read_f64_le(data, start) if builder.is_float else unsigned_float(number)
        elif tag in (fields.ZERO_COUNT_INT, fields.ZERO_COUNT_FLOAT):
            has_float_zero_count = tag == fields.ZERO_COUNT_FLOAT
            builder.zero_count = read_f64_le(data, start) if has_float_zero_count else unsigned_float(number)
        elif tag == fields.SUM:
            builder.sum = read_f64_le(data, start)
            sum_bits = read_i64_le(data, start)
        elif tag == fields.SCHEMA:
            builder.schema = unzigzag(number & _LOW_32_BITS)
        elif tag == fields.ZERO_THRESHOLD:
            builder.zero_threshold = read_f64_le(data, start)
        elif tag == fields.RESET_HINT:
            builder.reset_hint = number & _LOW_32_BITS
        elif tag == fields.HISTOGRAM_TIME:
            time = number
        elif tag == fields.HISTOGRAM_START:
            start_time = number
        else:
            _read_bucket_field(builder, tag, data, start, at)
    if has_float_zero_count != builder.is_float:
        builder.zero_count = 0.0
    if builder.reset_hint > _GAUGE_HINT:
        builder.reset_hint = 0
    return time, start_time, sum_bits


def _read_bucket_field(builder: HistogramBuilder, tag: i64, data: bytes, start: i64, end: i64) -> None:
    side = builder.negative if tag < fields.POSITIVE_SPAN else builder.positive
    if tag in (fields.POSITIVE_SPAN, fields.NEGATIVE_SPAN):
        side.read_span(data, start, end)
    elif tag in (fields.POSITIVE_DELTAS, fields.POSITIVE_DELTA, fields.NEGATIVE_DELTAS, fields.NEGATIVE_DELTA):
        side.read_deltas(data, start, end)
    elif tag in (fields.POSITIVE_COUNTS, fields.POSITIVE_COUNT, fields.NEGATIVE_COUNTS, fields.NEGATIVE_COUNT):
        side.read_float_counts(data, start, end)
    elif tag in (fields.CUSTOM_VALUES, fields.CUSTOM_VALUE):
        builder.read_bounds(data, start, end)
    else:
        refuse_known(tag, 16)
