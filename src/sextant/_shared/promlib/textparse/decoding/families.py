"""Walks the length-delimited ``MetricFamily`` messages of a scrape response, a few fields at a time."""

from collections.abc import Iterator
from typing import Any, Final, final

from google.protobuf.message import DecodeError
from mypy_extensions import i64

from sextant._shared.promlib.columns.errors import HistogramError
from sextant._shared.promlib.textparse.columns import ExpositionError, SampleLimitError
from sextant._shared.promlib.textparse.decoding.metrics import MetricDecoder, int32
from sextant._shared.wire.protobuf.reader import next_field, read_i64, read_text, read_varint

_TYPES: Final = ["counter", "gauge", "summary", "unknown", "histogram", "gaugehistogram"]
_MAX_METRIC_BYTES: Final = 2 << 20
_STEP_BYTES: Final = 16 << 10
_NAME: Final = 0x0A
_HELP: Final = 0x12
_TYPE: Final = 0x18
_METRIC: Final = 0x22
_UNIT: Final = 0x2A


@final
class _Family:
    """One message. Its name and type may come after its metrics, so it is read twice."""

    def __init__(self, body: bytes, at: i64) -> None:
        size: i64 = 0
        try:
            size, at = read_varint(body, at, len(body))
        except DecodeError:
            raise ExpositionError("unexpected EOF in the length of a metric family") from None
        if size > len(body) - at:
            raise ExpositionError(f"unexpected EOF: a metric family of {size} bytes, {len(body) - at} left")
        self._body = body
        self._start = self._header_at = self._metrics_at = at
        self.end = at + size
        self.name = self.help = self.unit = ""
        self.kind: i64 = 0
        self.metric_count: i64 = 0
        self.keys: list[bytes] = []

    def step(self, decoder: MetricDecoder) -> bool:
        """Read on, and return whether more is left."""
        try:
            self._read_header()
            if self._header_at == self.end:
                self._read_metrics(decoder)
        except DecodeError as malformed:
            raise ExpositionError(f"malformed metric family at byte {self._start}: {malformed}") from malformed
        except HistogramError as invalid:
            raise ExpositionError(f'histogram "{self.name}": {invalid}') from invalid
        return self._metrics_at < self.end

    def _read_header(self) -> None:
        body, at = self._body, self._header_at
        while at < self.end and at < self._header_at + _STEP_BYTES:
            tag, start, at = next_field(body, at, self.end)
            if at - start > _MAX_METRIC_BYTES:
                raise ExpositionError(f"size limit exceeded: a single metric of more than {_MAX_METRIC_BYTES} bytes")
            if tag == _METRIC:
                self.metric_count += 1
            elif tag == _NAME:
                self.name = read_text(body, start, at)
            elif tag == _HELP:
                self.help = read_text(body, start, at)
            elif tag == _UNIT:
                self.unit = read_text(body, start, at)
            elif tag == _TYPE:
                self.kind = int32(read_i64(body, start, at)[0])
            elif tag >> 3 == 0:
                raise DecodeError("a field has the number 0")
        self._header_at = at

    def _read_metrics(self, decoder: MetricDecoder) -> None:
        if self.metric_count > 0 and not self.name:
            raise ExpositionError("invalid metric name: ")
        if self.metric_count > 0 and not 0 <= self.kind < len(_TYPES):
            raise ExpositionError(f'unknown metric type for metric "{self.name}": {self.kind}')
        body, at = self._body, self._metrics_at
        while at < self.end and at < self._metrics_at + _STEP_BYTES:
            tag, start, at = next_field(body, at, self.end)
            if tag == _METRIC:
                self.keys.append(decoder.read(self.kind, body, start, at))
        self._metrics_at = at


def read_families(body: bytes, decoder: MetricDecoder, limit: int, families: list[Any]) -> Iterator[None]:
    """Give the metrics of ``body`` to ``decoder``, yielding regularly.

    Each family that has metrics is appended to ``families``, as its name, type, help, unit and the keys of its metrics.

    Raises:
        ExpositionError: the body is malformed, or has more than ``limit`` samples or families.

    """
    at = last_pause = entries = 0
    while at < len(body):
        family = _Family(body, at)
        while family.step(decoder):
            _check_limit(max(entries + int(family.metric_count), int(decoder.count)), limit)
            yield None
        entries += max(len(family.keys), 1)
        _check_limit(max(entries, int(decoder.count)), limit)
        if family.keys:
            families.append((family.name, _TYPES[family.kind], family.help, family.unit, family.keys))
        at = int(family.end)
        if at - last_pause > _STEP_BYTES:
            last_pause = at
            yield None


def _check_limit(count: int, limit: int) -> None:
    if count > limit:
        raise SampleLimitError(f"sample limit exceeded: more than {limit} entries", scraped=count, kept=count)
