"""Counters, gauges and histograms with labels. Upstream counterpart: Kubernetes' ``component-base/metrics``.

They are updated on the event loop's thread and take no locks. Label values are given by position.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from sextant._shared.foundation import exposition
from sextant._shared.foundation.exposition import Distribution, Instrument, Kind, Labels, Series

MAX_SERIES: Final = 5000
"""The cardinality limit per metric. Further label sets are merged into one, so clients cannot grow it without bound."""
OVERFLOW: Final = "other"


def exponential_buckets(start: float, factor: float, count: int) -> tuple[float, ...]:
    return tuple(start * factor**power for power in range(count))


class _Vector[Child: (Series, Distribution)]:
    """Finds the series of a family by their label values, and creates them up to the cardinality limit."""

    def __init__(self, family: Instrument, labels: Sequence[str], create: Callable[[Labels], Child]) -> None:
        self.name = family.name
        self._family = family
        self._labels = labels
        self._create: Callable[[Labels], Child] = create
        self._children: dict[tuple[str, ...], Child] = {}
        if not labels:
            self._child(())

    def _child(self, values: tuple[str, ...]) -> Child:
        child = self._children.get(values)
        if child is not None:
            return child
        if len(values) != len(self._labels):
            raise ValueError(f"{self.name} has the labels {list(self._labels)}, got the values {list(values)}")
        if len(self._children) >= MAX_SERIES:
            values = (OVERFLOW,) * len(values)
        return self._children.setdefault(values, self._create(tuple(zip(self._labels, values, strict=True))))

    def lines(self) -> Iterator[str]:
        return iter(self._family.lines() if self._children else ())


class _Scalar(_Vector[Series]):
    def __init__(self, name: str, kind: Kind, text: str, labels: Sequence[str]) -> None:
        family = Instrument(name, kind, "", text)
        super().__init__(family, labels, lambda pairs: family.series.setdefault(pairs, Series()))


class Counter(_Scalar):
    """A Prometheus counter with labels: a value that only increases."""

    def inc(self, *labels: str, by: float = 1) -> None:
        self._child(labels).value += by


class Gauge(_Scalar):
    """A Prometheus gauge with labels: a value that can go up and down."""

    def set(self, value: float, *labels: str) -> None:
        self._child(labels).value = value

    def add(self, value: float, *labels: str) -> None:
        self._child(labels).value += value


class Histogram(_Vector[Distribution]):
    """Counts observations in buckets with ascending upper ``bounds``."""

    def __init__(self, name: str, text: str, bounds: Sequence[float], labels: Sequence[str]) -> None:
        family = Instrument(name, "histogram", "", text)
        super().__init__(
            family, labels, lambda pairs: family.distributions.setdefault(pairs, exposition.Histogram(bounds))
        )

    def observe(self, value: float, *labels: str) -> None:
        self._child(labels).record(value)


class Meter:
    """A metrics registry: creates counters, gauges and histograms, and renders them in the Prometheus text format."""

    def __init__(self) -> None:
        self._instruments: dict[str, Counter | Gauge | Histogram] = {}
        self.collectors: dict[str, Callable[[], list[str]]] = {}
        """By name, functions that render further families at each scrape, for values kept outside the process."""

    def counter(self, name: str, text: str, *labels: str) -> Counter:
        self._register(counter := Counter(name, "counter", text, labels))
        return counter

    def gauge(self, name: str, text: str, *labels: str) -> Gauge:
        self._register(gauge := Gauge(name, "gauge", text, labels))
        return gauge

    def histogram(self, name: str, text: str, bounds: Sequence[float], *labels: str) -> Histogram:
        self._register(histogram := Histogram(name, text, bounds, labels))
        return histogram

    def _register(self, instrument: Counter | Gauge | Histogram) -> None:
        if self._instruments.setdefault(instrument.name, instrument) is not instrument:
            raise ValueError(f"metric {instrument.name} is registered twice")

    def lines(self) -> list[str]:
        own = [line for instrument in list(self._instruments.values()) for line in instrument.lines()]
        return own + [line for collect in self.collectors.values() for line in collect()]


PROCESS: Final = Meter()
"""The process-wide metrics on every ``/metrics``: work queues, API clients, the scheduler, the node's loops."""
