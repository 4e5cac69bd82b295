"""The walk that gives each data point of a payload, together with its stream, to a processor with state."""

from typing import Final

from librt.vecs import vec
from mypy_extensions import i64

from sextant._systems.collector.datapoints.identity import resource_identity, scope_identity
from sextant._systems.collector.datapoints.metric import KIND_NAMES, PACE, SUMMARY, TEMPORALITY, Metric, metric_of
from sextant._systems.collector.datapoints.points import Point
from sextant._systems.collector.datapoints.table import UNLIMITED, MetricStreams, Stream, StreamTable
from sextant._systems.collector.wireplan.nodes import Cursor, Predicate
from sextant._systems.collector.wireplan.views import PayloadView, View

# What became of a point: an index into _REASONS, which has the Collector's words for it.
CONVERTED: Final = 0
INITIAL: Final = 1
RESET: Final = 2
MISMATCH: Final = 3
LIMIT: Final = 4
OLDER_START: Final = 5
OUT_OF_ORDER: Final = 6
OVERFLOW: Final = 7
_REASONS: Final = [
    "",
    "initial",
    "reset",
    "bucket_mismatch",
    "limit",
    "delta.ErrOlderStart",
    "delta.ErrOutOfOrder",
    "overflow",
]


class Tracker(Predicate):
    """The condition of a ``Drop`` step that converts each metric, and tells whether to remove it.

    Subclasses implement ``convert``. Metrics of other ``kinds``, or with another ``temporality`` unless
    that is 0, are not even read.
    """

    def __init__(self, kinds: list[int], temporality: int, drops_empty: bool, limit: int = UNLIMITED) -> None:
        self.table = StreamTable(limit)
        self.now = 0
        """The time that streams are marked with when they get a point."""
        self.errors: list[Exception] = []
        """The errors of the points that could not be converted, and were dropped. The caller takes them."""
        self.resource_identity = b""
        self.scope_identity = b""
        self.streams = MetricStreams(b"")
        self._kinds = vec[i64](kinds)
        self._temporality = temporality
        self._drops_empty = drops_empty
        self._resource: View | None = None
        self._scope: View | None = None
        self._kind: i64 = 0
        # The number of points at [kind + outcome]. Kinds are tags, which lie at least 8 apart.
        self._outcomes = vec[i64]([0] * (SUMMARY + 8))

    def begin(self, payload: PayloadView) -> None:
        """Look at a payload before its metrics are converted."""

    def selects(self, metric: Metric) -> bool:  # noqa: ARG002
        return True

    def convert(self, point: Point) -> bool:
        """Change a point of the selected metric in place, and return whether to pass it on."""
        raise NotImplementedError

    def end_metric(self, metric: Metric) -> None:
        """Change a metric after its points."""

    def stream(self, point: Point, variant: bytes = b"") -> Stream | None:
        """Find or add the stream of a point of the selected metric. Beyond the limit, count the point as dropped."""
        stream = self.table.stream(self.streams, point, variant)
        if stream is None:
            self.counted(LIMIT)
        else:
            stream.seen_at = self.now
        return stream

    def counted(self, outcome: i64) -> bool:
        """Count what became of a point, and return whether it was converted."""
        index = self._kind + outcome
        self._outcomes[index] = self._outcomes[index] + 1
        return outcome == CONVERTED

    def finish(self) -> list[tuple[str, str, int]]:
        """End a payload, and return (type, reason, number) of its points. Converted points have no reason."""
        self._resource = self._scope = None
        counts: list[tuple[str, str, int]] = []
        for kind in self._kinds:
            for outcome, reason in enumerate(_REASONS):
                count = self._outcomes[kind + outcome]
                if count:
                    counts.append((KIND_NAMES[kind], reason, int(count)))
                    self._outcomes[kind + outcome] = 0
        return counts

    def test(self, cursor: Cursor) -> bool:
        view = cursor.item
        if self._reads(view):
            metric = metric_of(view)
            if self.selects(metric):
                self.enter(cursor, metric)
                metric.set_points([point for point in metric.points() if self._keeps(point)])
                if not metric.points():
                    return True
                self.end_metric(metric)
                view.set_encoded(metric.encoded())
                return False
        return self._drops_empty and not view.point_count()

    def _reads(self, view: View) -> bool:
        if not view.has_data() or view.head_tag not in self._kinds:
            return False
        return not self._temporality or view.head_tag == SUMMARY or view.head().enum(TEMPORALITY) == self._temporality

    def enter(self, cursor: Cursor, metric: Metric) -> None:
        """Find the ``streams`` of a selected metric."""
        if cursor.resource_group is not self._resource:
            self.resource_identity = resource_identity(cursor.resource_group.head())
            self._resource = cursor.resource_group
        if cursor.scope_group is not self._scope:
            self.scope_identity = scope_identity(self.resource_identity, cursor.scope_group.head())
            self._scope = cursor.scope_group
        self.streams = self.table.of_metric(self.scope_identity, metric)
        self._kind = metric.kind

    def _keeps(self, point: Point) -> bool:
        PACE.step()
        try:
            return self.convert(point)
        except Exception as error:  # noqa: BLE001 - the caller reports it
            self.errors.append(error)
            return False
