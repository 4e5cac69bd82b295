"""The series of span metrics, with cardinality limits and exemplars."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from librt.strings import BytesWriter
from opentelemetry.proto.common.v1.common_pb2 import KeyValue

from sextant._systems.collector.pdata.wire_writer import write_bytes

type Key = tuple[str, ...]
OVERFLOW: Final = "otel.metric.overflow"


class Counter:
    """The value of a monotonic sum, such as the number of calls."""

    def __init__(self) -> None:
        self.value = 0

    def write(self, point: Any) -> None:
        point.as_int = self.value % (1 << 63)  # heavily sampled spans can exceed int64, which then looks like a reset


@dataclass(slots=True)
class Series[V]:
    """One time series of a span metric: an attribute set and its counter or histogram."""

    attributes: list[KeyValue]
    value: V
    started_at: int
    seen_at: float
    exemplars: list[tuple[bytes, bytes, float]] = field(default_factory=list)
    """The trace ID, span ID and value of each."""
    is_new: bool = True
    """Whether the series has not been exported yet."""
    max_exemplars: int = 0
    encoded_attributes: bytes = b""

    def write_attributes(self, point: Any) -> None:
        """Give a data point the attributes. Protobuf parses them several times as fast as it copies them."""
        if not self.encoded_attributes:
            out, tag = BytesWriter(), point.DESCRIPTOR.fields_by_name["attributes"].number << 3 | 2
            for pair in self.attributes:
                write_bytes(out, tag, pair.SerializeToString())
            self.encoded_attributes = out.getvalue()
        point.MergeFromString(self.encoded_attributes)

    def add_exemplar(self, trace_id: bytes, span_id: bytes, value: float) -> None:
        """Add an exemplar if there is room for one and the trace ID is valid."""
        if len(self.exemplars) < self.max_exemplars and any(trace_id):
            self.exemplars.append((trace_id, span_id, value))


class Table[V]:
    """The series of one metric. Those beyond ``limit`` are merged into one overflow series; 0 means no limit."""

    def __init__(self, make: Callable[[], V], limit: int, max_exemplars: int) -> None:
        self.make = make
        self._limit = limit
        self._max_exemplars = max_exemplars
        self._series: dict[Key, Series[V]] = {}

    def get(self, key: Key, attributes: Callable[[], list[KeyValue]], now: float, span: Any, value: float) -> V:
        """Return the counter or histogram of the series ``key``, adding ``span`` as an exemplar if there is room.

        A new series is created with the attributes that ``attributes`` returns. Beyond the cardinality limit, the
        overflow series is used instead.
        """
        series = self._series.get(key)
        is_overflow = series is None and 0 < self._limit <= len(self._series)
        if is_overflow:
            key = (OVERFLOW,)
            series = self._series.get(key)
        if series is None:
            found = [KeyValue(key=OVERFLOW)] if is_overflow else attributes()
            if is_overflow:
                found[0].value.bool_value = True
            series = self._series[key] = Series(found, self.make(), int(now * 1e9), now)
            series.max_exemplars = 0 if is_overflow else self._max_exemplars
        series.seen_at = now
        series.add_exemplar(span.trace_id, span.span_id, value)
        return series.value

    def used(self, key: Key) -> Series[V]:
        """Return the series that ``get`` has just used for ``key``."""
        return self._series.get(key) or self._series[OVERFLOW,]

    def settled(self, key: Key) -> Series[V] | None:
        """Return the ``used`` series, or None while it has room for exemplars."""
        series = self.used(key)
        return series if len(series.exemplars) >= series.max_exemplars else None

    @property
    def size(self) -> int:
        return len(self._series)

    def items(self) -> Iterator[tuple[Key, Series[V]]]:
        return iter(self._series.items())

    def finish(self, now: float, expiration: float) -> bool:
        """After a flush, clear the exported exemplars and drop the series not updated within ``expiration``.

        With an ``expiration`` of 0, series never expire. Return whether any has.
        """
        count = len(self._series)
        for key, series in list(self._series.items()):
            if series.is_new:
                series.is_new = False
                continue
            series.exemplars.clear()
            if expiration and now - series.seen_at >= expiration:
                del self._series[key]
        return len(self._series) < count
