"""The samples of one series within one range window."""

from dataclasses import dataclass, field

from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.promql.histograms.arithmetic import (
    Combined,
    IncompatibleHistogramsError,
    added,
    subtracted,
)
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.values.annotations import (
    Annotations,
    mixed_schemas,
    reconciled_bounds,
)

type Sample = float | Histogram


@dataclass(slots=True)
class Points:
    """Float or histogram samples, with their timestamps and start timestamps (0 if unknown)."""

    times: list[int] = field(default_factory=list)
    starts: list[int] = field(default_factory=list)

    def start(self, index: int) -> int:
        return self.starts[index] if index < len(self.starts) else 0


@dataclass(slots=True)
class Floats(Points):
    values: list[float] = field(default_factory=list)


@dataclass(slots=True)
class Histograms(Points):
    values: list[Histogram] = field(default_factory=list)


@dataclass(slots=True)
class Window:
    """The samples in (``start``, ``end``]. Anchored and smoothed windows also have samples outside it."""

    start: int
    end: int
    floats: Floats
    histograms: Histograms
    metric: str
    span: Span
    notes: Annotations
    moment: int = 0
    """The evaluation timestamp."""
    lookback: int = 0
    extension: str = ""
    parameters: tuple[float, ...] = ()
    parameter_spans: tuple[Span, ...] = ()

    @property
    def seconds(self) -> float:
        return (self.end - self.start) / 1000

    @property
    def is_mixed(self) -> bool:
        return bool(self.floats.values and self.histograms.values)

    def warn(self, text: str) -> None:
        self.notes.warn(text, self.span)

    def info(self, text: str) -> None:
        self.notes.info(text, self.span)

    def added(self, left: Histogram, right: Histogram) -> Histogram | None:
        """Add two native histograms. Warn and return None if one has exponential and the other custom buckets."""
        try:
            return self._noted(added(left, right), "addition")
        except IncompatibleHistogramsError:
            self.warn(mixed_schemas(self.metric))
            return None

    def subtracted(self, left: Histogram, right: Histogram) -> Histogram | None:
        """Subtract two native histograms. Warn and return None if one has exponential and the other custom buckets."""
        try:
            return self._noted(subtracted(left, right), "subtraction")
        except IncompatibleHistogramsError:
            self.warn(mixed_schemas(self.metric))
            return None

    def _noted(self, combined: Combined, operation: str) -> Histogram:
        if combined.is_reconciled:
            self.info(reconciled_bounds(operation))
        return combined.histogram


def is_start_time_reset(previous_start: int, previous: int, start: int, time: int) -> bool:
    """Whether start timestamps indicate a counter reset between two samples.

    A start that is unknown (0), not before its own sample, or before the previous sample is ignored. A start equal to
    the previous sample's timestamp is a reset if that sample's start was known, which is how delta counters are
    written.
    """
    if start in (previous_start, 0) or start >= time or start < previous:
        return False
    return start > previous or (previous_start not in (0, previous) and previous_start <= previous)


def began_after(moment: int, start: int, time: int) -> bool:
    """Whether a counter started after ``moment``, judged by a sample at ``time`` with the start timestamp ``start``."""
    return start > moment and time > moment and is_start_time_reset(moment, moment, start, time)


def overlaps(previous_start: int, previous: int, start: int) -> bool:
    """Whether a sample's start timestamp ``start`` lies before ``previous``, the timestamp of the previous sample.

    A start that is unknown (0) or equal to ``previous_start``, that of the previous sample, is no overlap.
    """
    return start not in (0, previous_start) and start < previous
