"""Groups scraped series into OTLP data points and metrics.

The labels of a series are examined once, which gives its ``Point`` and its role in it. When the series of a target
change, ``Grouper.arrange`` only notes anew in each point where its samples are. A *place* is an index into the samples
of a scrape, and -1 means missing.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, final

from librt.strings import BytesWriter, read_i64_le
from mypy_extensions import i64

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.promlib.columns.packed import SCHEMA_AT
from sextant._shared.promlib.model.batch import Metadata
from sextant._systems.collector.pdata.wire_writer import write_key_value
from sextant._systems.collector.receivers.prometheus.names import family_of

GAUGE: Final = 0x2A
SUM: Final = 0x3A
HISTOGRAM: Final = 0x4A
EXPONENTIAL_HISTOGRAM: Final = 0x52
SUMMARY: Final = 0x5A
"""The kinds of metrics, each as the tag of its field in a ``Metric``."""
SCOPE_PREFIX: Final = "otel_scope_"
ITEMS_BETWEEN_CHECKPOINTS: Final = 128

_KINDS: Final = {"counter": SUM, "info": SUM, "stateset": SUM, "histogram": HISTOGRAM, "summary": SUMMARY}
_ATTRIBUTE_TAGS: Final = {GAUGE: 0x3A, SUM: 0x3A, HISTOGRAM: 0x4A, EXPONENTIAL_HISTOGRAM: 0x0A, SUMMARY: 0x3A}
_BOUND_LABELS: Final = {HISTOGRAM: "le", SUMMARY: "quantile"}
_CUSTOM_BUCKETS: Final = -53
# The roles of a series in its point
_VALUE: Final = 0
_COUNT: Final = 1
_TOTAL: Final = 2
_CREATED: Final = 3
_PART: Final = 4
_IGNORED: Final = 5


@final
class Family:
    """An OTLP metric. ``owner`` is its job and instance, and ``scope`` its ``otel_scope_*`` labels."""

    def __init__(self, owner: Any, scope: Any, name: str, kind: int, metadata: Metadata) -> None:
        self.owner = owner
        self.scope = scope
        self.name = name
        self.kind = kind
        self.metadata = metadata
        self.header = b""
        """The encoded fields of the metric other than its data, once they have been needed."""
        self.by_attributes: dict[bytes, Point] = {}
        self.points: list[Point] = []
        """The points of the current scrape."""


@final
class Part:
    """A classic bucket or a quantile."""

    def __init__(self, bound: float, place: i64) -> None:
        self.bound = bound
        self.place = place


@final
class Point:
    """A data point: its encoded attributes, and the places of its samples."""

    def __init__(self, attributes: bytes) -> None:
        self.attributes = attributes
        self.is_current = False
        self.value: i64 = -1
        self.count: i64 = -1
        self.total: i64 = -1
        self.created: i64 = -1
        self.parts: list[Part] = []
        self.is_sorted = True

    def clear(self) -> None:
        self.is_current = False
        self.value = self.count = self.total = self.created = -1
        self.parts.clear()

    def add(self, role: int, bound: float, place: i64) -> None:
        if role == _VALUE:
            self.value = place
        elif role == _PART:
            if self.parts and self.parts[-1].bound > bound:
                self.is_sorted = False
            self.parts.append(Part(bound, place))
        elif role == _COUNT:
            self.count = place
        elif role == _TOTAL:
            self.total = place
        elif role == _CREATED:
            self.created = place

    def sorted_parts(self) -> list[Part]:
        if not self.is_sorted:
            self.parts.sort(key=lambda part: part.bound)
            self.is_sorted = True
        return self.parts


@final
class _Series:
    """A cache entry. It holds on to ``labels``, whose ``id`` is its key."""

    def __init__(self, labels: object, form: int, family: Family, point: Point) -> None:
        self.labels = labels
        self.form = form
        self.family = family
        self.point = point
        self.role = _VALUE
        self.bound = 0.0

    def set_classic_role(self, name: str, bound: str) -> None:
        if name.endswith("_sum"):
            self.role = _TOTAL
        elif name.endswith("_count"):
            self.role = _COUNT
        else:
            try:
                self.bound = float(bound)
                self.role = _PART
            except ValueError:
                self.role = _IGNORED  # a bucket without a bound counts nothing


def forms_of(histograms: list[bytes]) -> bytes:
    """Return the kind of metric that each packed native histogram becomes."""
    forms = BytesWriter()
    for histogram in histograms:
        forms.append(HISTOGRAM if read_i64_le(histogram, SCHEMA_AT) == _CUSTOM_BUCKETS else EXPONENTIAL_HISTOGRAM)
    return forms.getvalue()


@final
class Grouper:
    """Groups one target's series. The ``external`` labels are added to each."""

    def __init__(self, target: Mapping[str, str], external: Mapping[str, str]) -> None:
        self._job = target.get("job", "")
        self._instance = target.get("instance", "")
        self._external = dict(external)
        self._metadata: dict[str, Metadata] = {}
        self._names: dict[str, tuple[Metadata, str, str]] = {}
        """What ``family_of`` has returned for the names of the cached series."""
        self._series: dict[int, _Series] = {}
        self._families: dict[object, Family] = {}
        self.families: list[Family] = []
        """The metrics of the current scrape."""
        self.target_info: dict[object, dict[str, str]] = {}
        """The labels of ``target_info`` by job and instance."""

    def update_metadata(self, metadata: dict[str, Metadata]) -> bool:
        """Return whether the new metadata concerns known series, which must then be arranged again."""
        self._metadata.update(metadata)
        if all(family_of(name, self._metadata) == known for name, known in self._names.items()):
            return False
        self._forget()
        return True

    def _forget(self) -> None:
        self._names = {}
        self._series = {}
        self._families = {}

    def arrange(self, series: Sequence[Any], forms: bytes, live: int) -> None:
        """Set ``families`` and ``target_info``. ``forms`` has 0 for each float series, or what ``forms_of`` gave.

        The series after the first ``live`` ones are stale markers.
        """
        if len(self._series) > 3 * len(series) + 1000:
            self._forget()
        for family in self.families:
            for point in family.points:
                point.clear()
            family.points = []
        self.families = []
        self.target_info = {}
        for place, labels in enumerate(series):
            if place % ITEMS_BETWEEN_CHECKPOINTS == 0:
                checkpoint()
            known = self._series.get(id(labels))
            if known is None or known.form != forms[place]:
                known = self._examine(labels, forms[place], is_stale=place >= live)
                if known is None:
                    continue
            if not known.point.is_current:
                if not known.family.points:
                    self.families.append(known.family)
                known.family.points.append(known.point)
                known.point.is_current = True
            known.point.add(known.role, known.bound, place)

    def _examine(self, labels: Any, form: int, *, is_stale: bool) -> _Series | None:
        """Add a series to the cache, unless it is ``target_info``."""
        values: dict[str, str] = dict(labels)
        values.update(self._external)
        name = values.pop("__name__")
        owner: object = (values.pop("job", "") or self._job, values.pop("instance", "") or self._instance)
        if name == "target_info":
            if not is_stale or owner not in self.target_info:
                self.target_info.setdefault(owner, {}).update(values)
            return None
        if name not in self._names:
            self._names[name] = family_of(name, self._metadata)
        metadata, base, shown = self._names[name]
        kind = form or _KINDS.get(metadata.type, GAUGE)
        scope = tuple([(label, values.pop(label)) for label in list(values) if label.startswith(SCOPE_PREFIX)])
        key: object = (owner, scope, shown, kind)
        family = self._families.get(key)
        if family is None:
            described = Metadata("histogram", metadata.help, metadata.unit) if form else metadata
            family = Family(owner, scope, shown, kind, described)
            self._families[key] = family
        is_classic = not form and kind in _BOUND_LABELS
        bound = values.pop(_BOUND_LABELS[kind], "") if is_classic else ""
        series = _Series(labels, form, family, _point_of(family, values))
        if kind != GAUGE and name == base + "_created":
            series.role = _CREATED
        elif is_classic:
            series.set_classic_role(name, bound)
        self._series[id(labels)] = series
        return series


def _point_of(family: Family, labels: dict[str, str]) -> Point:
    out = BytesWriter()
    tag = _ATTRIBUTE_TAGS[family.kind]
    for name, value in labels.items():
        if value:
            write_key_value(out, tag, name, value)
    attributes = out.getvalue()
    point = family.by_attributes.get(attributes)
    if point is None:
        point = Point(attributes)
        family.by_attributes[attributes] = point
    return point
