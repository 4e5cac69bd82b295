"""Counters, gauges and histograms with labels. Upstream counterpart: Kubernetes' ``component-base/metrics``.

They are updated on the event loop's thread and take no locks. Label values are given by position.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

MAX_SERIES: Final = 5000
"""The cardinality limit per metric. Further label sets are merged into one, so clients cannot grow it without bound."""
OVERFLOW: Final = "other"


def label_text(labels: Iterable[tuple[str, str]]) -> str:
    """Format labels as ``{name="value",...}``, escaped for the Prometheus text format; "" if there are none."""
    text = ",".join(f'{name}="{_escaped(value)}"' for name, value in labels)
    return f"{{{text}}}" if text else ""


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')


def exponential_buckets(start: float, factor: float, count: int) -> tuple[float, ...]:
    return tuple(start * factor**power for power in range(count))


class _Instrument:
    """A metric family that keeps ``width`` numbers for each label set."""

    def __init__(self, name: str, kind: str, text: str, labels: Sequence[str], width: int = 1) -> None:
        self.name = name
        self._head = (f"# HELP {name} {text}", f"# TYPE {name} {kind}")
        self._labels = labels
        self._width = width
        self._series: dict[tuple[str, ...], list[float]] = {}
        if not labels:
            self._cells(())

    def _cells(self, values: tuple[str, ...]) -> list[float]:
        cells = self._series.get(values)
        if cells is not None:
            return cells
        if len(values) != len(self._labels):
            raise ValueError(f"{self.name} has the labels {list(self._labels)}, got the values {list(values)}")
        if len(self._series) >= MAX_SERIES:
            values = (OVERFLOW,) * len(values)
        return self._series.setdefault(values, [0.0] * self._width)

    def lines(self) -> Iterator[str]:
        if self._series:
            yield from self._head
        for values, cells in list(self._series.items()):
            yield from self._samples(label_text(zip(self._labels, values, strict=True)), cells)

    def _samples(self, labels: str, cells: list[float]) -> Iterator[str]:
        yield f"{self.name}{labels} {cells[0]:.16g}"


class Counter(_Instrument):
    """A Prometheus counter with labels: a value that only increases."""

    def inc(self, *labels: str, by: float = 1) -> None:
        self._cells(labels)[0] += by


class Gauge(_Instrument):
    """A Prometheus gauge with labels: a value that can go up and down."""

    def set(self, value: float, *labels: str) -> None:
        self._cells(labels)[0] = value

    def add(self, value: float, *labels: str) -> None:
        self._cells(labels)[0] += value


class Histogram(_Instrument):
    """Counts observations in buckets with ascending upper ``bounds``."""

    def __init__(self, name: str, text: str, bounds: Sequence[float], labels: Sequence[str]) -> None:
        super().__init__(name, "histogram", text, labels, len(bounds) + 2)
        self._bounds = bounds
        self._bound_texts = (*(f"{bound:.12g}" for bound in bounds), "+Inf")

    def observe(self, value: float, *labels: str) -> None:
        cells = self._cells(labels)
        cells[bisect_left(self._bounds, value)] += 1
        cells[-1] += value

    def _samples(self, labels: str, cells: list[float]) -> Iterator[str]:
        opening, total = f"{labels[:-1]}," if labels else "{", 0
        for bound, count in zip(self._bound_texts, cells[:-1], strict=True):
            total += int(count)
            yield f'{self.name}_bucket{opening}le="{bound}"}} {total}'
        yield f"{self.name}_sum{labels} {cells[-1]:.16g}"
        yield f"{self.name}_count{labels} {total}"


class Meter:
    """A metrics registry: creates counters, gauges and histograms, and renders them in the Prometheus text format."""

    def __init__(self) -> None:
        self._instruments: dict[str, _Instrument] = {}

    def counter(self, name: str, text: str, *labels: str) -> Counter:
        self._register(counter := Counter(name, "counter", text, labels))
        return counter

    def gauge(self, name: str, text: str, *labels: str) -> Gauge:
        self._register(gauge := Gauge(name, "gauge", text, labels))
        return gauge

    def histogram(self, name: str, text: str, bounds: Sequence[float], *labels: str) -> Histogram:
        self._register(histogram := Histogram(name, text, bounds, labels))
        return histogram

    def _register(self, instrument: _Instrument) -> None:
        if self._instruments.setdefault(instrument.name, instrument) is not instrument:
            raise ValueError(f"metric {instrument.name} is registered twice")

    def lines(self) -> list[str]:
        return [line for instrument in list(self._instruments.values()) for line in instrument.lines()]


PROCESS: Final = Meter()
"""The process-wide metrics on every ``/metrics``: work queues, API clients, the scheduler, the node's loops."""
