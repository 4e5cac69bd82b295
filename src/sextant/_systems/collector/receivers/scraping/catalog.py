"""The metrics that a receiver can produce, declared in a table.

Each line is ``name | unit | kind | attributes | description``. The kind is ``counter``, ``updown`` or ``gauge``,
followed by ``int`` or ``double``. A ``-`` before the name disables the metric by default. A ``?`` after an attribute
disables it by default, so that its values are aggregated.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

_KINDS: Final = frozenset(("counter", "updown", "gauge"))


@dataclass(frozen=True, slots=True)
class MetricDefinition:
    """The definition of one metric."""

    name: str
    unit: str
    kind: str
    is_int: bool
    attributes: tuple[str, ...]
    """The attributes that are enabled by default."""
    possible: tuple[str, ...]
    description: str
    is_enabled: bool


@dataclass(frozen=True, slots=True)
class Catalog:
    """A scraper's metadata: its metrics by name, and its resource attributes with their default enablement."""

    scope: str
    measures: Mapping[str, MetricDefinition]
    resource: Mapping[str, bool] = field(default_factory=dict)


def catalog(scope: str, table: str, resource: str = "") -> Catalog:
    """Parse a table of ``name | unit | kind | attributes | description`` lines into a scraper's metric catalog.

    ``scope`` names the instrumentation scope. ``resource`` lists resource attributes, separated by whitespace; a
    leading ``-`` disables one by default.
    """
    measures = {measure.name: measure for measure in _measures(table)}
    names = resource.split()
    return Catalog(scope, measures, {name.removeprefix("-"): not name.startswith("-") for name in names})


def _measures(table: str) -> Iterator[MetricDefinition]:
    for line in filter(None, map(str.strip, table.splitlines())):
        name, unit, kind, attributes, description = (part.strip() for part in line.split("|"))
        shape, number = kind.split()
        if shape not in _KINDS:
            raise ValueError(f"unknown kind of metric: {shape}")
        given = attributes.split()
        yield MetricDefinition(
            name.removeprefix("-").strip(),
            unit,
            shape,
            number == "int",
            tuple(attribute for attribute in given if not attribute.endswith("?")),
            tuple(attribute.removesuffix("?") for attribute in given),
            description,
            not name.startswith("-"),
        )
