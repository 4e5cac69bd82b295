"""Translates Prometheus units and metric names to OpenTelemetry's."""

from collections.abc import Mapping
from typing import Final

from sextant._shared.promlib.model.batch import Metadata
from sextant._shared.promlib.otlptranslator.names import PER_UNITS, UNITS

_UNITS: Final = {word: unit for unit, word in UNITS.items() if word} | {"ratio": "1"}
_PER_UNITS: Final = {word: unit for unit, word in PER_UNITS.items()}
SUFFIXES: Final = ("_bucket", "_count", "_sum", "_total", "_info", "_created")

OWN: Final = {
    "up": Metadata("gauge", "The scraping was successful"),
    "scrape_duration_seconds": Metadata("gauge", "Duration of the scrape", "seconds"),
    "scrape_samples_scraped": Metadata("gauge", "The number of samples the target exposed"),
    "scrape_series_added": Metadata("gauge", "The approximate number of new series in this scrape"),
    "scrape_samples_post_metric_relabeling": Metadata(
        "gauge", "The number of samples remaining after metric relabeling was applied"
    ),
}
"""Metadata of the scrape report series, such as ``up``."""


def unit_symbol(word: str) -> str:
    """Translate a Prometheus unit to OpenTelemetry's notation, such as ``bytes_per_second`` to ``By/s``."""
    unit, _, per = word.partition("_per_")
    return _UNITS.get(unit, unit) + (f"/{_PER_UNITS.get(per, per)}" if per else "")


def without_suffix(name: str) -> str:
    """Strip the histogram, summary or counter suffix, such as ``_bucket`` or ``_total``, from a series name."""
    for suffix in SUFFIXES:
        if name.endswith(suffix) and name != suffix:
            return name.removesuffix(suffix)
    return name


def family_of(name: str, metadata: Mapping[str, Metadata]) -> tuple[Metadata, str, str]:
    """Return a series' metadata, the name that the metadata is stored under, and the OTLP metric name."""
    if name in OWN:
        return OWN[name], name, name
    if name in metadata:
        return metadata[name], name, name
    base = without_suffix(name)
    found = metadata.get(base)
    if found is None:
        total = metadata.get(f"{base}_total")
        if total is not None and name.endswith("_created"):
            return total, base, f"{base}_total"
        return Metadata(), name, name
    if found.type == "counter":
        return found, base, f"{base}_total" if name.endswith("_created") else name
    return found, base, base


def trimmed(name: str, unit: str, *, is_sum: bool) -> str:
    """Strip the ``unit`` suffix from a Prometheus metric name, and also ``_total`` if ``is_sum``."""
    words = name.split("_")
    if is_sum and len(words) > 1 and words[-1] == "total":
        words.pop()
    ending = unit.split("_")
    if len(words) > len(ending) and words[-len(ending) :] == ending:
        words = words[: -len(ending)]
    return "_".join(words)
