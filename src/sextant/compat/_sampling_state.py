"""Carriers of sampling information: the trace state of spans, and the attributes of log records."""

from typing import Any, Protocol

from sextant.telemetry.ottl.values import Map
from sextant.telemetry.processors.probabilistic_sampler.thresholds import (
    read_randomness,
    read_threshold,
    write_threshold,
)


class Carrier(Protocol):
    """An item's sampling information. ``threshold`` and ``randomness`` are None if it does not carry them."""

    threshold: int | None
    randomness: int | None

    def save(self, threshold: int, randomness: int | None) -> None:
        """Record the new sampling threshold in the item, and the randomness value if it had none."""
        ...


class SpanCarrier:
    """A span's sampling information, in the ``ot`` member of its trace state: ``ot=rv:RANDOMNESS;th:THRESHOLD``."""

    def __init__(self, span: Any) -> None:
        self._span = span
        self._others: list[str] = []
        self._fields: dict[str, str] = {}
        for member in filter(None, (part.strip() for part in span.trace_state.split(","))):
            if member.startswith("ot="):
                pairs = (pair.partition(":") for pair in member[3:].split(";"))
                self._fields = {key: value for key, _, value in pairs}
            else:
                self._others.append(member)
        self.threshold = read_threshold(self._fields["th"]) if "th" in self._fields else None
        self.randomness = read_randomness(self._fields["rv"]) if "rv" in self._fields else None

    def save(self, threshold: int, randomness: int | None) -> None:
        if randomness is not None:
            self._fields["rv"] = f"{randomness:014x}"
        self._fields["th"] = write_threshold(threshold)
        keys = [
            *(key for key in ("rv", "th") if key in self._fields),
            *(key for key in self._fields if key not in {"rv", "th"}),
        ]
        member = ";".join(f"{key}:{self._fields[key]}" for key in keys)
        self._span.trace_state = ",".join([f"ot={member}", *self._others])


class RecordCarrier:
    """A log record's sampling information, in the attributes ``sampling.threshold`` and ``sampling.randomness``."""

    def __init__(self, record: Any) -> None:
        self._attributes = Map(record.attributes)
        threshold, randomness = (self._attributes.get(f"sampling.{name}") for name in ("threshold", "randomness"))
        self.threshold = read_threshold(threshold) if isinstance(threshold, str) and threshold else None
        self.randomness = read_randomness(randomness) if isinstance(randomness, str) and randomness else None

    def save(self, threshold: int, randomness: int | None) -> None:
        if randomness is not None:
            self._attributes.put("sampling.randomness", f"{randomness:014x}")
        self._attributes.put("sampling.threshold", write_threshold(threshold))
