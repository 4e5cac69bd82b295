"""The collector's self-metrics: counters, gauges and histograms with attributes.

Names and attributes are otelcol's: ``otelcol_receiver_accepted_spans{receiver="otlp", transport="grpc"}``.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from sextant._shared.foundation.exposition import Distribution, Instrument, Kind, Labels, Series

__all__ = ["SIZE_BOUNDS", "Distribution", "Instrument", "Instruments", "Kind", "Labels", "Meter", "Series"]


SIZE_BOUNDS: Final = (10, 25, 50, 75, 100, 250, 500, 750, 1000, 2000, 3000, 4000, 5000, 6000, 7000, 8000, 9000, 10000)
"""Bounds of the histograms of batch sizes."""


class Instruments:
    """All self-metrics of one collector. They survive a reload."""

    def __init__(self) -> None:
        self.by_name: dict[str, Instrument] = {}

    def meter(self, attributes: Mapping[str, str] | None = None) -> Meter:
        return Meter(self, attributes or {})

    def __iter__(self) -> Iterator[Instrument]:
        return iter([self.by_name[name] for name in sorted(self.by_name)])


class Meter:
    """Creates a component's self-metric instruments. All of them carry the component's attributes."""

    def __init__(self, instruments: Instruments, attributes: Mapping[str, str]) -> None:
        self._instruments = instruments
        self._attributes = dict(attributes)

    def with_attributes(self, **attributes: str) -> Meter:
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
