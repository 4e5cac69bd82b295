"""Grouping of related series: the parts of a classic histogram, and ``_created`` series.

With ``convert_classic_histograms_to_nhcb``, a classic histogram becomes one native histogram with custom buckets.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from sextant._shared.promlib.columns.columns import unpack_histogram
from sextant._shared.promlib.columns.histogram_builder import HistogramBuilder
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._shared.promlib.textparse.columns import Admission, Floats
from sextant._shared.promlib.textparse.decoding.custom_buckets import from_samples

COUNTING_TYPES: Final = frozenset({"counter", "histogram", "summary"})
_BOUND_LABELS: Final = {"histogram": "le", "summary": "quantile"}


class Role(Enum):
    """The role of a series within its histogram, summary or counter."""

    BUCKET = "_bucket"
    SUM = "_sum"
    COUNT = "_count"
    CREATED = "_created"
    MEMBER = ""


_ROLES: Final = {role.value: role for role in Role if role.value}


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
    """Options for handling ``_created`` series, histograms, and type and unit labels."""

    start_times: bool = False
    """Use ``_created`` series as start timestamps instead of storing them."""
    custom_buckets: bool = False
    """Convert classic histograms to native histograms with custom buckets."""
    keep_classic: bool = False
    """Also keep the classic series of converted histograms."""
    type_labels: bool = False
    """Add the type and the unit of its family to each series."""
    finest_schema: int = 52
    """Lower the resolution of native histograms to this schema."""
    bucket_limit: int = 0
    """Lower it further until they have at most so many buckets. 0 means no limit."""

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
        base = _base(family, kind, labels)
        group = self._groups.setdefault(base, Group())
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
            group.histogram = self._admit(base)
        is_kept = not is_converted or self._grouping.keep_classic
        return Part(self._admit(labels) if is_kept else None, group, role if is_converted else Role.MEMBER, bound)


def _role_of(name: str, types: Mapping[str, str]) -> tuple[Role, str]:
    family, underscore, suffix = name.rpartition("_")
    role = _ROLES.get(underscore + suffix)
    if role is not None and family in types:
        return role, family
    return Role.MEMBER, name if name in types else name.removesuffix("_total")


def _base(family: str, kind: str, labels: Labels) -> Labels:
    bound_label = _BOUND_LABELS.get(kind)
    return tuple([(NAME, family) if pair[0] == NAME else pair for pair in labels if pair[0] != bound_label])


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
        packed = from_samples(HistogramBuilder(), self, values.astype("<f8").tobytes())
        return unpack_histogram(packed) if packed else None

    @property
    def places(self) -> list[int]:
        return [place for place in (self.count, self.sum, *self.buckets.values()) if place is not None]


@dataclass(slots=True)
class Relations:
    """Links between the samples of a scrape, by index: ``_created`` samples and the parts of classic histograms."""

    histograms: list[ClassicHistogram] = field(default_factory=list)
    births: dict[int, int] = field(default_factory=dict)
    """Maps a sample's index to the index of its ``_created`` sample."""
    converted_lines: int = 0
    converted_groups: int = 0
    """How many samples are parts of converted histograms, and of how many, including those that relabeling drops."""

    @classmethod
    def of(cls, entries: Sequence[Entry]) -> Relations:
        created: dict[Group, int] = {}
        histograms: dict[Group, ClassicHistogram] = {}
        lines = 0
        member, birth, bucket = Role.MEMBER, Role.CREATED, Role.BUCKET  # an enum's attributes are slow to get
        for place, part in enumerate(entries):
            if type(part) is not Part or part.role is member:
                continue
            if part.role is birth:
                created[part.group] = place
                continue
            lines += 1
            histogram = histograms.get(part.group)
            if histogram is None:
                histogram = histograms[part.group] = ClassicHistogram(part.group.histogram or ())
            if part.role is bucket:
                histogram.buckets.setdefault(part.bound, place)
            elif part.role is Role.SUM:
                histogram.sum = place
            else:
                histogram.count = place
        births = {
            place: created[part.group]
            for place, part in enumerate(entries if created else ())
            if type(part) is Part and part.role is not birth and part.group in created
        }
        return cls([histogram for histogram in histograms.values() if histogram.labels], births, lines, len(histograms))
