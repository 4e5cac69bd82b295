"""``promtool check metrics``: lints metric names, types and help texts.

The rules follow Prometheus' naming guide, and the messages client_golang's promlint.
"""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._shared.promlib.textparse.columns import read
from sextant._shared.promlib.textparse.dialects import TEXT
from sextant._shared.promlib.textparse.text import TextReader

_BASE: Final = {
    **{
        unit: unit
        for unit in ["amperes", "bytes", "celsius", "grams", "joules", "kelvin", "meters", "metres", "seconds", "volts"]
    },
    **dict.fromkeys(["minutes", "hours", "days", "weeks"], "seconds"),
    "kelvins": "kelvin",
    "fahrenheit": "celsius",
    "rankine": "celsius",
    "bits": "bytes",
    "calories": "joules",
    **dict.fromkeys(["inches", "yards", "miles"], "meters"),
    **dict.fromkeys(["pounds", "ounces"], "grams"),
}
_PREFIXES: Final = (
    "pico",
    "nano",
    "micro",
    "milli",
    "centi",
    "deci",
    "deca",
    "hecto",
    "kilo",
    "kibi",
    "mega",
    "mebi",
    "giga",
    "gibi",
    "tera",
    "tebi",
    "peta",
    "pebi",
)
_SHORT: Final = frozenset(["s", "ms", "us", "ns", "sec", "b", "kb", "mb", "gb", "tb", "pb", "m", "h", "d"])
_CAMEL: Final = re.compile("[a-z][A-Z]")
_PARTS: Final = {"histogram": ("_bucket", "_count", "_sum"), "summary": ("_count", "_sum")}


@dataclass(slots=True)
class Family:
    """A metric family to be linted: its name, type and series, and whether it has a help text."""

    name: str
    type: str = "untyped"
    has_help: bool = False
    series: list[Labels] = field(default_factory=list)


def families(text: bytes) -> list[Family]:
    """Parse the text format into metric families.

    Raises:
        ExpositionError: the text is malformed.

    """
    found: dict[str, Family] = {}
    for line in text.decode("utf-8", "replace").splitlines():
        match = re.match(r"#\s+(HELP|TYPE)\s+(\S+)\s*(.*)", line)
        if match:
            family = found.setdefault(match[2], Family(match[2]))
            family.has_help |= match[1] == "HELP"
            if match[1] == "TYPE":
                family.type = match[3].strip().lower()
    for labels in read(TextReader(TEXT), text).series:
        name = dict(labels).get(NAME, "")
        family = found.get(name) or _whole(found, name) or found.setdefault(name, Family(name))
        family.series.append(labels)
    return [metric_family for metric_family in found.values() if metric_family.series]


def _whole(found: dict[str, Family], name: str) -> Family | None:
    """Return the histogram or summary family that a ``_bucket``, ``_count`` or ``_sum`` series belongs to, if any."""
    for suffix in ("_bucket", "_count", "_sum"):
        family = found.get(name.removesuffix(suffix)) if name.endswith(suffix) else None
        if family is not None and suffix in _PARTS.get(family.type, ()):
            return family
    return None


def problems(family: Family) -> Iterator[str]:
    """Yield the lint problems of a metric family."""
    name, kind, lower = family.name, family.type, family.name.lower()
    if not family.has_help:
        yield "no help text"
    unit = next((part for part in name.split("_") if _base(part)), "")
    if unit and _base(unit) != unit:
        yield f'use base unit "{_base(unit)}" instead of "{unit}"'
    if kind == "counter" and not name.endswith("_total"):
        yield 'counter metrics should have "_total" suffix'
    if kind not in ("counter", "untyped") and name.endswith("_total"):
        yield 'non-counter metrics should not have "_total" suffix'
    if kind != "untyped":
        yield from _misleading(family)
        if f"_{kind}_" in f"{lower}_":
            yield f"metric name should not include type '{kind}'"
    if ":" in name:
        yield "metric names should not contain ':'"
    if _CAMEL.search(name):
        yield "metric names should be written in 'snake_case' not 'camelCase'"
    if any(_CAMEL.search(label) for labels in family.series for label, _ in labels):
        yield "label names should be written in 'snake_case' not 'camelCase'"
    if _SHORT & set(family.name.lower().split("_")[1:]):
        yield "metric names should not contain abbreviated units"
    if any(count > 1 for count in Counter(family.series).values()):
        yield "metric not unique"


def _misleading(family: Family) -> Iterator[str]:
    kind, labels = family.type, {label for timeseries in family.series for label, _ in timeseries}
    if kind != "histogram" and family.name.endswith("_bucket"):
        yield 'non-histogram metrics should not have "_bucket" suffix'
    for suffix in ("_count", "_sum"):
        if kind not in _PARTS and family.name.endswith(suffix):
            yield f'non-histogram and non-summary metrics should not have "{suffix}" suffix'
    if kind != "histogram" and "le" in labels:
        yield 'non-histogram metrics should not have "le" label'
    if kind != "summary" and "quantile" in labels:
        yield 'non-summary metrics should not have "quantile" label'


def _base(part: str) -> str:
    if part in _BASE:
        return _BASE[part]
    prefix = next((prefix for prefix in _PREFIXES if part.startswith(prefix) and part[len(prefix) :] in _BASE), "")
    return _BASE[part[len(prefix) :]] if prefix else ""
