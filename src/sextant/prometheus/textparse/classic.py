"""Grouping of related series: the parts of a classic histogram, and ``_created`` series.

With ``convert_classic_histograms_to_nhcb``, a classic histogram becomes one native histogram with custom buckets.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

import numpy as np

from sextant.prometheus.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram
from sextant.prometheus.model.labels import NAME, Labels
from sextant.prometheus.textparse.columns import Admission, Floats

COUNTING_TYPES: Final = frozenset({"counter", "histogram", "summary"})


class Role(Enum):
    """The role of a series within its histogram, summary or counter."""

    BUCKET = "_bucket"
    SUM = "_sum"
    COUNT = "_count"
    CREATED = "_created"
    MEMBER = ""


@dataclass(slots=True, eq=False)
class Group:
    """The series of one histogram, summary or counter. ``histogram`` holds the labels of the converted histogram."""

    histogram: Labels | None = None


@dataclass(slots=True, eq=False)
class Part:
    """One component series of a histogram, summary or counter, such as a bucket or ``_created``.

    ``labels`` are its final labels if it is also stored as a series of its own.
    """

    labels: Labels | None
    group: Group
    role: Role
    bound: float = math.nan


Entry = Labels | None | Part
"""A series' entry in the scrape cache: its final labels, None if it is dropped, or a ``Part`` of a grouped metric."""


@dataclass(frozen=True, slots=True)
class Grouping:
    """Options for handling ``_created`` series, classic histograms, and type and unit labels."""

    start_times: bool = False
    """Use ``_created`` series as start timestamps instead of storing them."""
    custom_buckets: bool = False
    """Convert classic histograms to native histograms with custom buckets."""
    keep_classic: bool = False
    """Also keep the classic series of converted histograms."""
    type_labels: bool = False
    """Add the type and the unit of its family to each series."""

    @property
    def is_needed(self) -> bool:
        return self.start_times or self.custom_buckets


class Grouper:
    """Assigns each series to its histogram, summary or counter."""

    def __init__(self, grouping: Grouping, admit: Admission) -> None:
        self._grouping = grouping
        self._admit = admit
        self._groups: dict[Labels, Group] = {}

    def clear(self) -> None:
        """Clear the index of groups. Series that are already cached keep their references to their groups."""
        self._groups.clear()

    def retain(self, entries: Sequence[Entry]) -> None:
        """Forget the groups to which none of ``entries`` belongs."""
        live = {entry.group for entry in entries if isinstance(entry, Part)}
        self._groups = {base: group for base, group in self._groups.items() if group in live}

    def entry(self, labels: Labels, types: Mapping[str, str]) -> Entry:
        """Relabel a scraped series and return its scrape cache entry.

        That is its final labels, None if it is dropped, or a ``Part`` of a histogram, summary or counter. ``types``
        maps metric family names to their types.
        """
        name = dict(labels)[NAME]
        role, family = _role_of(name, types)
        kind = types.get(family, "")
        if kind not in COUNTING_TYPES:
            return self._admit(labels)
        group = self._group(family, labels)
        if role is Role.CREATED and self._grouping.start_times:
            return Part(None, group, role)
        bound = _bound(labels) if role is Role.BUCKET else math.nan
        is_converted = (
            self._grouping.custom_buckets
            and kind == "histogram"
            and role in (Role.BUCKET, Role.SUM, Role.COUNT)
            and not (role is Role.BUCKET and math.isnan(bound))
        )
        if is_converted and group.histogram is None:
            group.histogram = self._admit(_base(family, labels))
        is_kept = not is_converted or self._grouping.keep_classic
        return Part(self._admit(labels) if is_kept else None, group, role if is_converted else Role.MEMBER, bound)

    def _group(self, family: str, labels: Labels) -> Group:
        return self._groups.setdefault(_base(family, labels), Group())


def _role_of(name: str, types: Mapping[str, str]) -> tuple[Role, str]:
    for role in (Role.BUCKET, Role.SUM, Role.COUNT, Role.CREATED):
        family = name.removesuffix(role.value)
        if family != name and family in types:
            return role, family
    return Role.MEMBER, name if name in types else name.removesuffix("_total")


def _base(family: str, labels: Labels) -> Labels:
    return tuple((name, family if name == NAME else value) for name, value in labels if name not in ("le", "quantile"))


def _bound(labels: Labels) -> float:
    try:
        return float(dict(labels).get("le", "nan"))
    except ValueError:
        return math.nan


@dataclass(slots=True)
class ClassicHistogram:
    """The sample indexes of the parts of one classic histogram."""

    labels: Labels
    buckets: dict[float, int] = field(default_factory=dict)
    sum: int | None = None
    count: int | None = None

    def convert(self, values: Floats) -> Histogram | None:
        bounds = sorted(self.buckets)
        cumulative = values[[self.buckets[bound] for bound in bounds]].tolist()
        count = None if self.count is None else float(values[self.count])
        return with_custom_buckets(bounds, cumulative, count, 0.0 if self.sum is None else float(values[self.sum]))


def with_custom_buckets(
    bounds: Sequence[float], cumulative: Sequence[float], count: float | None, total: float, *, is_gauge: bool = False
) -> Histogram | None:
    """Convert a classic histogram to a native one with custom buckets.

    ``bounds`` and ``cumulative`` are the buckets' ``le`` values and counts. ``count`` is ``_count``, or None to use the
    last bucket's count, and ``total`` is ``_sum``. Return None if the counts are missing or inconsistent.
    """
    if count is None:
        if not cumulative:
            return None
        count = cumulative[-1]
    if not bounds or bounds[-1] != math.inf:
        bounds, cumulative = [*bounds, math.inf], [*cumulative, count]
    counts = np.diff(np.array([0.0, *cumulative]))
    if not (counts >= 0).all() or cumulative[-1] != count:
        return None
    return Histogram(
        schema=CUSTOM_BUCKETS,
        count=count,
        sum=total,
        positive={index: value for index, value in enumerate(counts.tolist()) if value},
        custom_values=tuple(bounds[:-1]),
        reset_hint=CounterResetHint.GAUGE if is_gauge else CounterResetHint.UNKNOWN,
    )


@dataclass(slots=True)
class Relations:
    """Links between the samples of a scrape, by index: ``_created`` samples and the parts of classic histograms."""

    histograms: list[ClassicHistogram] = field(default_factory=list)
    births: dict[int, int] = field(default_factory=dict)
    """Maps a sample's index to the index of its ``_created`` sample."""

    @classmethod
    def of(cls, entries: Sequence[Entry]) -> "Relations":
        relations = cls()
        created: dict[int, int] = {}
        histograms: dict[int, ClassicHistogram] = {}
        parts = [(place, entry) for place, entry in enumerate(entries) if isinstance(entry, Part)]
        for place, part in parts:
            identity = id(part.group)
            if part.role is Role.CREATED:
                created[identity] = place
            elif part.role is not Role.MEMBER and part.group.histogram is not None:
                if identity not in histograms:
                    histograms[identity] = ClassicHistogram(part.group.histogram)
                _add(histograms[identity], part, place)
        relations.histograms = list(histograms.values())
        relations.births = {
            place: created[id(part.group)]
            for place, part in parts
            if part.role is not Role.CREATED and id(part.group) in created
        }
        return relations


def _add(histogram: ClassicHistogram, part: Part, place: int) -> None:
    if part.role is Role.BUCKET:
        histogram.buckets.setdefault(part.bound, place)
    elif part.role is Role.SUM:
        histogram.sum = place
    else:
        histogram.count = place
