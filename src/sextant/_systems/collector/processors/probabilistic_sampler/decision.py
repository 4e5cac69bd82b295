"""The decision of ``probabilistic_sampler``: an item stays if its randomness is not below the threshold.

An item can bring both values from an earlier sampler, in its *carrier*, where this one leaves its own.
"""

import struct
from collections.abc import Callable
from typing import Any, Final, final

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.signature import parse_float
from sextant._systems.collector.ottl.values import to_text
from sextant._systems.collector.pdata.wire_reader import Key, key_of
from sextant._systems.collector.processors.probabilistic_sampler.thresholds import (
    LEAST,
    NEVER,
    SamplingError,
    bucket_threshold,
    hashed_randomness,
    probability_of,
    read_randomness,
    read_threshold,
    threshold_for,
    trace_randomness,
    write_threshold,
)
from sextant._systems.collector.wireplan.nodes import Cursor, Predicate
from sextant._systems.collector.wireplan.views import SPAN_TRACE_ID, View

_TRACE_STATE: Final = 0x1A
_RECORD_TRACE_ID: Final = 0x4A
_NO_TRACE_ID: Final = bytes(16)
_THRESHOLD: Final = key_of("sampling.threshold")
_RANDOMNESS: Final = key_of("sampling.randomness")
_MISSING: Final = "missing_randomness"
_PRIORITY: Final = "sampling_priority"


class Carrier:
    """The sampling information that an item brings."""

    def __init__(self, threshold: str | None, randomness: str | None) -> None:
        self.threshold = None if threshold is None else read_threshold(threshold)
        self.randomness = None if randomness is None else read_randomness(randomness)

    def save(self, item: View, threshold: str, randomness: str) -> None:
        """Record a threshold in the item, and the randomness unless that is empty."""
        raise NotImplementedError


@final
class TraceState(Carrier):
    """A span's carrier: the ``ot`` member of its trace state, ``ot=rv:RANDOMNESS;th:THRESHOLD``."""

    def __init__(self, text: str) -> None:
        self._others: list[str] = []
        self._fields: dict[str, str] = {}
        for part in text.split(","):
            member = part.strip()
            if member.startswith("ot="):
                pairs = [pair.partition(":") for pair in member[3:].split(";")]
                self._fields = {key: value for key, _, value in pairs}
            elif member:
                self._others.append(member)
        super().__init__(self._fields.get("th"), self._fields.get("rv"))

    def save(self, item: View, threshold: str, randomness: str) -> None:
        randomness = randomness or self._fields.get("rv", "")
        fields = [f"ot=rv:{randomness};th:{threshold}" if randomness else f"ot=th:{threshold}"]
        fields += [f"{key}:{value}" for key, value in self._fields.items() if key not in ("rv", "th")]
        item.set_text(_TRACE_STATE, ",".join([";".join(fields), *self._others]))


def threshold_in(trace_state: str) -> int | None:
    """Return the threshold in a span's trace state, if it has a valid one."""
    try:
        return TraceState(trace_state).threshold if "ot=" in trace_state else None
    except SamplingError:
        return None


@final
class _RecordAttributes(Carrier):
    """A log record's carrier."""

    def save(self, item: View, threshold: str, randomness: str) -> None:
        if randomness:
            item.attributes().entry(_RANDOMNESS).set(randomness)
        item.attributes().entry(_THRESHOLD).set(threshold)


@final
class IsUnsampled(Predicate):
    """Decides on a span or a log record by a ``SamplerConfig``, and updates the carrier of one that stays.

    ``counter`` gives the counter for a source of randomness and a decision. ``report`` is told what prevents one.
    """

    def __init__(
        self, config: Any, is_span: bool, counter: Callable[[str, bool], Any], report: Callable[[str], None]
    ) -> None:
        self._is_span = is_span
        self._counter = counter
        self._report = report
        self._seed: int = config.hash_seed
        self._precision: int = config.sampling_precision
        self._threshold_on_error = NEVER if config.fail_closed else 0
        self._hashes_trace_id: bool = is_span or config.attribute_source == "traceID"
        self._hashed_attribute = key_of("" if is_span else config.from_attribute)
        self._priority = key_of("sampling.priority" if is_span else config.sampling_priority)
        # upstream reads the percentage as a number of 32 bits
        percentage: float = struct.unpack("f", struct.pack("f", min(config.sampling_percentage, 100.0)))[0]
        self._ratio = max(percentage / 100, LEAST)
        self._mode: str = (config.mode or "hash_seed") if percentage else "never"
        if self._mode in ("never", "hash_seed"):
            self._threshold = bucket_threshold(percentage)
        else:
            self._threshold = threshold_for(self._ratio, self._precision)

    def test(self, cursor: Cursor) -> bool:
        item = cursor.item.settled()
        carrier = self._carrier(item)
        randomness, source = self._randomness(item, carrier)
        threshold = self._threshold_on_error if carrier is None else self._threshold_of(carrier, randomness, source)
        forced = self._forced_threshold(item)
        if forced is not None:
            threshold = forced
        is_kept = randomness >= threshold
        self._counter(source if forced is None else _PRIORITY, is_kept).value += 1
        if is_kept and carrier is not None and threshold >= (carrier.threshold or 0):
            is_new = self._mode == "hash_seed" and (self._is_span or source != _MISSING)
            carrier.save(item, write_threshold(threshold), format(randomness, "014x") if is_new else "")
        return not is_kept

    def _carrier(self, item: View) -> Carrier | None:
        """Return the item's carrier, or None if it is malformed or does not suit the mode."""
        carrier: Carrier
        try:
            if self._is_span:
                carrier = TraceState(item.text(_TRACE_STATE))
            else:
                carrier = _RecordAttributes(_text(item, _THRESHOLD), _text(item, _RANDOMNESS))
        except SamplingError as error:
            self._report(str(error))
            return None
        if self._mode != "hash_seed" or (carrier.randomness is None and carrier.threshold is None):
            return carrier
        brought = "threshold" if carrier.randomness is None else "randomness"
        self._report(f"item has sampling {brought}, equalizing or proportional mode recommended")
        return None

    def _randomness(self, item: View, carrier: Carrier | None) -> tuple[int, str]:
        """Return an item's randomness and the name of its source. Without one, it passes any threshold but NEVER."""
        if self._mode == "never":
            return NEVER - 1, _PRIORITY
        trace_id = item.binary(SPAN_TRACE_ID if self._is_span else _RECORD_TRACE_ID)
        has_trace_id = len(trace_id) > 0 and trace_id != _NO_TRACE_ID
        if self._mode == "hash_seed":
            if has_trace_id and self._hashes_trace_id:
                return hashed_randomness(trace_id, self._seed), "trace_id_hash"
            if data := _as_bytes(_value(item, self._hashed_attribute)):
                return hashed_randomness(data, self._seed), self._hashed_attribute.text
        elif carrier is not None:
            if carrier.randomness is not None:
                return carrier.randomness, "sampling_randomness"
            if has_trace_id:
                return trace_randomness(trace_id), "trace_id_w3c"
        return NEVER - 1, _MISSING

    def _threshold_of(self, carrier: Carrier, randomness: int, source: str) -> int:
        if source == _MISSING:
            self._report("missing randomness")
            return self._threshold_on_error
        earlier = carrier.threshold
        if earlier is None:
            return self._threshold
        if randomness < earlier:
            self._report("inconsistent arriving threshold: item should not have been sampled")
            carrier.threshold = None
            return self._threshold_on_error
        if self._mode == "proportional":
            return threshold_for(probability_of(earlier) * self._ratio, self._precision)
        return max(self._threshold, earlier)

    def _forced_threshold(self, item: View) -> int | None:
        """Return the threshold that an item's priority sets. A span's is yes or no, and a record's is a percentage."""
        priority = _as_number(_value(item, self._priority))
        if priority is None:
            return None
        if priority > 0:
            return 0 if self._is_span else threshold_for(priority / 100, self._precision)
        return NEVER if priority == 0 or not self._is_span else None


def _value(item: View, key: Key) -> object:
    pair = item.peek(key) if key.length else None
    return None if pair is None else pair.get()


def _text(item: View, key: Key) -> str | None:
    value = _value(item, key)
    return value if isinstance(value, str) and value else None


def _as_bytes(value: object) -> bytes:
    if value is None:
        return b""
    if isinstance(value, bytes):
        return value
    return (value if isinstance(value, str) else to_text(value)).encode()


def _as_number(value: object) -> float | None:
    if isinstance(value, str):
        try:
            return parse_float(value)
        except EvalError:
            return None
    return float(value) if isinstance(value, (int, float)) and not isinstance(value, bool) else None
