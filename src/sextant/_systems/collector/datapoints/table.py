"""The table of streams. A stream is the points of one metric, scope and resource that have equal attributes.

A stream is filed under its attributes in canonical form, and also as its first point spelled them. Senders keep their
order of attributes, so most points find their stream without sorting.
"""

from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import mypyc_attr

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._systems.collector.datapoints.metric import PACE, Metric
from sextant._systems.collector.datapoints.points import Point
from sextant._systems.collector.pdata.wire_writer import write_bytes, write_int

UNLIMITED: Final = 1 << 60


@final
@mypyc_attr(acyclic=True)
class Stream:
    """What a processor remembers of a stream."""

    def __init__(self, identity: bytes, spelling: bytes) -> None:
        self.identity = identity
        self.spelling = spelling
        self.last: Point | None = None
        """The previous point or the running total. A new stream has none."""
        self.initial: Point | None = None
        """A point to subtract from all later ones."""
        self.seen_at = 0
        """When the stream had its last point, by a clock of the processor's choice."""


@final
@mypyc_attr(acyclic=True)
class MetricStreams:
    """The streams of one metric, in the order of their first points."""

    def __init__(self, key: bytes) -> None:
        self.key = key
        self.streams: list[Stream] = []
        self.by_attributes: dict[bytes, Stream] = {}


@final
class StreamTable:
    """Holds at most ``limit`` streams. A metric without streams takes no room."""

    def __init__(self, limit: int) -> None:
        self.size = 0
        self._limit = min(limit, UNLIMITED)
        self._metrics: dict[bytes, MetricStreams] = {}

    def of_metric(self, scope: bytes, metric: Metric) -> MetricStreams:
        """Return the streams of a metric in the scope with this identity."""
        out = BytesWriter()
        out.write(scope)
        write_bytes(out, metric.kind, metric.unit)
        write_int(out, int(metric.is_monotonic), metric.temporality)
        out.write(metric.name.encode())
        key = out.getvalue()
        known = self._metrics.get(key)
        return MetricStreams(key) if known is None else known

    def stream(self, metric: MetricStreams, point: Point, variant: bytes) -> Stream | None:
        """Find or add a point's stream, or return None if the table is full.

        ``variant`` tells streams with equal attributes apart. Within a metric, it always has the same length.
        """
        spelling = point.attributes + variant if variant else point.attributes
        stream = metric.by_attributes.get(spelling)
        if stream is not None:
            return stream
        identity = point.identity() + variant
        stream = metric.by_attributes.get(identity)
        if stream is not None or self.size >= self._limit:
            return stream
        stream = Stream(identity, identity if spelling == identity else spelling)
        if not metric.streams:
            self._metrics[metric.key] = metric
        metric.streams.append(stream)
        metric.by_attributes[identity] = stream
        metric.by_attributes[spelling] = stream
        self.size += 1
        return stream

    def forget(self, oldest: int) -> None:
        """Remove the streams that were last seen before ``oldest``."""
        checkpoint()
        for key in list(self._metrics):
            self._forget_of(self._metrics[key], oldest)

    def _forget_of(self, metric: MetricStreams, oldest: int) -> None:
        kept: list[Stream] = []
        while metric.streams:  # frees them one by one, between checkpoints
            PACE.step()
            stream = metric.streams.pop()
            if stream.seen_at >= oldest:
                kept.append(stream)
            else:
                del metric.by_attributes[stream.identity]
                metric.by_attributes.pop(stream.spelling, None)
                self.size -= 1
        kept.reverse()
        metric.streams = kept
        if not kept:
            del self._metrics[metric.key]
