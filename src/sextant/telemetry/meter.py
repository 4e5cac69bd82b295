"""The collector's self-metrics: counters, gauges and histograms with attributes.

Names and attributes are otelcol's: ``otelcol_receiver_accepted_spans{receiver="otlp", transport="grpc"}``.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Literal

Kind = Literal["counter", "gauge", "histogram"]
Labels = tuple[tuple[str, str], ...]

SIZE_BOUNDS: Final = (10, 25, 50, 75, 100, 250, 500, 750, 1000, 2000, 3000, 4000, 5000, 6000, 7000, 8000, 9000, 10000)
"""Bounds of the histograms of batch sizes."""


@dataclass(slots=True)
class Series:
    """One self-metric counter or gauge with one attribute set. Callers keep it, so that updates need no lookup."""

    value: float = 0.0
    callback: Callable[[], float] | None = None

    def add(self, amount: float = 1.0) -> None:
        self.value += amount

    def set(self, value: float) -> None:
        self.value = value

    def read(self) -> float:
        return self.value if self.callback is None else self.callback()


@dataclass(slots=True)
class Distribution:
    """The observations of one histogram with one set of attributes."""

    bounds: Sequence[float]
    counts: list[int]
    total: float = 0.0

    def record(self, value: float) -> None:
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value


@dataclass(slots=True)
class Instrument:
    """A self-metric of the collector, with its series for all attribute sets."""

    name: str
    kind: Kind
    unit: str
    text: str
    series: dict[Labels, Series] = field(default_factory=dict)
    distributions: dict[Labels, Distribution] = field(default_factory=dict)


class Instruments:
    """All self-metrics of one collector. They survive a reload."""

    def __init__(self) -> None:
        self.by_name: dict[str, Instrument] = {}

    def meter(self, attributes: Mapping[str, str] | None = None) -> "Meter":
        return Meter(self, attributes or {})

    def __iter__(self) -> Iterator[Instrument]:
        return iter([self.by_name[name] for name in sorted(self.by_name)])


class Meter:
    """Creates a component's self-metric instruments. All of them carry the component's attributes."""

    def __init__(self, instruments: Instruments, attributes: Mapping[str, str]) -> None:
        self._instruments = instruments
        self._attributes = dict(attributes)

    def with_attributes(self, **attributes: str) -> "Meter":
        """Return a meter with additional attributes."""
        return Meter(self._instruments, self._attributes | attributes)

    def counter(self, name: str, text: str = "", unit: str = "1", **attributes: str) -> Series:
        """Return a counter with the description ``text``. Update it with ``.add(amount)``."""
        return self._series("counter", name, text, unit, attributes)

    def gauge(
        self, name: str, text: str = "", unit: str = "1", callback: Callable[[], float] | None = None, **attributes: str
    ) -> Series:
        """Return a gauge with the description ``text``.

        Update it with ``.set(value)``, or pass a ``callback`` that returns the value on collection.
        """
        series = self._series("gauge", name, text, unit, attributes)
        if callback is not None:
            series.callback = callback
        return series

    def histogram(
        self, name: str, text: str = "", unit: str = "1", bounds: Sequence[float] = SIZE_BOUNDS, **attributes: str
    ) -> Distribution:
        """Return a histogram with the description ``text`` and bucket ``bounds``. Update it with ``.record(value)``."""
        instrument = self._instrument("histogram", name, text, unit)
        labels = self._labels(attributes)
        if labels not in instrument.distributions:
            instrument.distributions[labels] = Distribution(bounds, [0] * (len(bounds) + 1))
        return instrument.distributions[labels]

    def _series(self, kind: Kind, name: str, text: str, unit: str, attributes: Mapping[str, str]) -> Series:
        return self._instrument(kind, name, text, unit).series.setdefault(self._labels(attributes), Series())

    def _instrument(self, kind: Kind, name: str, text: str, unit: str) -> Instrument:
        instrument = self._instruments.by_name.setdefault(name, Instrument(name, kind, unit, text))
        if instrument.kind != kind:
            raise ValueError(f"{name} is a {instrument.kind}, not a {kind}")
        return instrument

    def _labels(self, attributes: Mapping[str, str]) -> Labels:
        return tuple(sorted({**self._attributes, **attributes}.items()))
