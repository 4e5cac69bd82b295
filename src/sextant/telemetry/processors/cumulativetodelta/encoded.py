"""The wire plan of ``cumulative_to_delta``. Sums are converted as they are encoded, and histograms are decoded."""

import math
from collections.abc import Callable
from hashlib import blake2b
from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le, read_i64_le
from mypy_extensions import i64, mypyc_attr

from sextant.foundation._timeslices import CHEAP_ITEMS, with_checkpoints
from sextant.telemetry.pdata.wire_reader import next_field
from sextant.telemetry.pdata.wire_writer import write_bytes, write_double, write_fixed64
from sextant.telemetry.wireplan.nodes import Cursor, Matcher, Predicate
from sextant.telemetry.wireplan.views import METRIC_NAME, View

_SCOPE_NAME: Final = 0x0A
_SCOPE_VERSION: Final = 0x12
_UNIT: Final = 0x1A
_SUM: Final = 0x3A
_HISTOGRAM: Final = 0x4A
_EXPONENTIAL_HISTOGRAM: Final = 0x52
_TEMPORALITY: Final = 0x10
_IS_MONOTONIC: Final = 0x18
_START_TIME: Final = 0x11
_TIME: Final = 0x19
_AS_DOUBLE: Final = 0x21
_AS_INT: Final = 0x31
_FLAGS: Final = 0x40
_INT64_END: Final = 1 << 63
_CUMULATIVE: Final = 2
_DELTA_FIELD: Final = b"\x10\x01"


@final
@mypyc_attr(acyclic=True)
class _Number:
    """The scalar fields of a ``NumberDataPoint``. Times are the bits of unsigned numbers."""

    def __init__(self, point: View) -> None:
        self.start_time: i64 = 0
        self.time: i64 = 0
        self.value_tag: i64 = 0
        self.integer: i64 = 0
        self.double = 0.0
        self.is_recorded = True
        data, offset, end = point.data, point.start, point.end
        while offset < end:
            tag, start, offset = next_field(data, offset, end)
            if tag == _START_TIME:
                self.start_time = read_i64_le(data, start)
            elif tag == _TIME:
                self.time = read_i64_le(data, start)
            elif tag == _AS_INT:
                self.value_tag, self.integer = tag, read_i64_le(data, start)
            elif tag == _AS_DOUBLE:
                self.value_tag, self.double = tag, read_f64_le(data, start)
            elif tag == _FLAGS:
                self.is_recorded = not data[start] & 1


@final
class EncodedDeltas(Predicate):
    """Converts a metric, and tells whether that has left it empty.

    ``sums`` selects sums by name. ``empties_decoded`` converts any other metric, given the identity of its scope.
    """

    def __init__(
        self, sums: Matcher, initial_value: str, started_at: int, empties_decoded: Callable[[bytes, Any], bool]
    ) -> None:
        self._sums = sums
        self._initial_value = initial_value
        self._started_at: i64 = started_at
        self._empties_decoded = empties_decoded
        self._previous: dict[tuple[bytes, str, bytes], dict[bytes, _Number]] = {}
        self.errors: list[Exception] = []
        """The errors of the points that could not be converted, and were dropped. The caller takes them."""
        self._scope: View | None = None
        self._scope_identity = b""
        self._converted = self._initial = self._resets = 0

    def streams(self) -> int:
        return sum(len(streams) for streams in self._previous.values())

    def forget(self, oldest: int) -> None:
        """Forget the streams whose last point is from before ``oldest``."""
        for metric in list(self._previous):
            streams = self._previous[metric]
            for key in with_checkpoints(list(streams), CHEAP_ITEMS):
                if 0 <= int(streams[key].time) < oldest:
                    del streams[key]
            if not streams:
                del self._previous[metric]

    def finish(self) -> dict[str, int]:
        """End a payload, and return its numbers of sums' points by why they were dropped; converted ones have ""."""
        outcomes = {"": self._converted, "initial": self._initial, "reset": self._resets}
        self._converted = self._initial = self._resets = 0
        self._scope = None
        return outcomes

    def test(self, cursor: Cursor) -> bool:
        metric = cursor.item
        if not metric.has_data() or metric.head_tag not in (_SUM, _HISTOGRAM, _EXPONENTIAL_HISTOGRAM):
            return False
        data = metric.head()
        if data.enum(_TEMPORALITY) != _CUMULATIVE:
            return False
        if metric.head_tag != _SUM:
            message, empties = metric.to_message(), self._empties_decoded
            is_empty = empties(self._identity(cursor), message)
            metric.set_message(message)
            return is_empty
        name = metric.settled().text(METRIC_NAME)
        if not data.boolean(_IS_MONOTONIC) or not self._sums.matches(name):
            return False
        streams = self._previous.setdefault((self._identity(cursor), name, metric.binary(_UNIT)), {})
        data.keep_children([point for point in data.children() if self._keeps(streams, point)])
        data.replace_field(_TEMPORALITY, _DELTA_FIELD)
        return not data.children()

    def _identity(self, cursor: Cursor) -> bytes:
        if cursor.scope_group is not self._scope:
            out, scope = BytesWriter(), cursor.scope_group.head().settled()
            cursor.resource_group.head().attributes().write_sorted(out)
            write_bytes(out, 0, scope.binary(_SCOPE_NAME))
            write_bytes(out, 0, scope.binary(_SCOPE_VERSION))
            scope.attributes().write_sorted(out)
            self._scope, self._scope_identity = cursor.scope_group, blake2b(out.getvalue(), digest_size=16).digest()
        return self._scope_identity

    def _keeps(self, streams: dict[bytes, _Number], point: View) -> bool:
        try:
            return self._converts(streams, point.settled())
        except Exception as error:  # noqa: BLE001 - the caller reports it
            self.errors.append(error)
            return False

    def _converts(self, streams: dict[bytes, _Number], point: View) -> bool:
        number, out = _Number(point), BytesWriter()
        if not number.is_recorded:
            return False
        if number.value_tag == _AS_DOUBLE and math.isnan(number.double):
            return True
        write_fixed64(out, number.value_tag, number.start_time)
        point.attributes().write_sorted(out)
        key = out.getvalue()
        previous = streams.get(key)
        streams[key] = number
        if previous is None:
            return self._keeps_first(number, point)
        is_double = number.value_tag == _AS_DOUBLE
        if number.double < previous.double if is_double else number.integer < previous.integer:
            self._resets += 1
            return False
        out.truncate(0)
        write_fixed64(out, _START_TIME, previous.time)
        if is_double:
            write_double(out, _AS_DOUBLE, number.double - previous.double)
        else:
            change = int(number.integer) - int(previous.integer)
            write_fixed64(out, _AS_INT, change if change < _INT64_END else change - 2 * _INT64_END)  # as Go wraps
        point.replace_field(_START_TIME, out.getvalue(), number.value_tag)
        self._converted += 1
        return True

    def _keeps_first(self, number: _Number, point: View) -> bool:
        mode, start = self._initial_value, number.start_time
        if mode == "drop" or (mode == "auto" and (0 <= start < self._started_at or start == number.time)):
            self._initial += 1
            return False
        if mode == "keep":
            point.replace_field(_START_TIME, b"")
        self._converted += 1
        return True
