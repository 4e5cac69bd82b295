"""The collector's self-metrics in Prometheus' text format, as otelcol writes them."""

import os
import resource
from collections.abc import Callable, Mapping
from typing import Final

from sextant._shared.foundation.exposition import family, label_text
from sextant._systems.collector.config import PrometheusReader
from sextant._systems.collector.meter import Instrument, Instruments, Labels

_UNITS: Final = {"s": "seconds", "ms": "milliseconds", "By": "bytes", "1": "ratio"}
_PAGE: Final = resource.getpagesize()


def exposition(instruments: Instruments, reader: PrometheusReader, about: Mapping[str, str]) -> str:
    """Render all self-metrics in Prometheus' text format, with the options of the metric reader ``reader``.

    ``about`` holds the collector's resource attributes.
    """
    lines = family("target_info", "gauge", "Target metadata", f"{label_text(_labels(tuple(about.items())))} 1")
    for instrument in instruments:
        lines += _family(instrument, reader)
    return "\n".join(lines) + "\n"


def _family(instrument: Instrument, reader: PrometheusReader) -> list[str]:
    name = _name(instrument.name)
    unit = _UNITS.get(instrument.unit, "")
    if (
        unit
        and reader.without_units is False
        and not name.endswith(unit)
        and not (unit == "ratio" and instrument.kind != "gauge")
    ):
        name = f"{name}_{unit}"
    if instrument.kind == "counter" and reader.without_type_suffix is False:
        name = f"{name}_total"
    return instrument.lines(name, _labels)


def _labels(labels: Labels) -> Labels:
    merged: dict[str, str] = {}
    for key, value in labels:
        name = _name(key)
        merged[name] = f"{merged[name]};{value}" if name in merged else value
    return tuple(merged.items())


def _name(key: str) -> str:
    name = "".join(char if char.isalnum() and char.isascii() else "_" for char in key)
    return f"key_{name}" if name[:1].isdigit() else name


def measure_process(instruments: Instruments, uptime: Uptime) -> None:
    """Register the process metrics, under the Collector's names."""
    meter = instruments.meter()
    meter.gauge("otelcol_process_uptime", "Uptime of the process", "s", uptime)
    meter.gauge("otelcol_process_cpu_seconds", "Total CPU user and system time in seconds", "s", _processor_seconds)
    meter.gauge("otelcol_process_memory_rss", "Total physical memory (resident set size)", "By", _resident)


class Uptime:
    """A callable that returns the seconds since it was created, by the monotonic clock."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._start = monotonic()

    def __call__(self) -> float:
        return self._monotonic() - self._start


def _processor_seconds() -> float:
    times = os.times()
    return times.user + times.system


def _resident() -> float:
    with open("/proc/self/statm", "rb") as file:  # noqa: PTH123 - read at every scrape
        return int(file.read().split()[1]) * _PAGE
