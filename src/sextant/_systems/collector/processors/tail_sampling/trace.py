"""The trace and decision types of tail sampling policies."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Any, final

from mypy_extensions import mypyc_attr

from sextant._systems.collector.ottl.values import Map, get_value
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.pdata.wire_reader import key_of, next_field
from sextant._systems.collector.processors.tail_sampling.fragments import Fragment, joined
from sextant._systems.collector.wireplan.views import (
    RESOURCE_SPANS,
    SPAN,
    SPAN_END_TIME,
    SPAN_START_TIME,
    View,
    status_code,
)


class Decision(Enum):
    """A policy's sampling decision."""

    SAMPLED = "sampled"
    NOT_SAMPLED = "not_sampled"
    DROPPED = "dropped"


@mypyc_attr(native_class=False)
@dataclass(frozen=True)
class Trace:
    """A decoded trace: the spans received so far, as a ``TracesData``. ``size`` is in bytes."""

    id: bytes
    message: Any
    span_count: int
    size: int

    def spans(self) -> Iterator[Any]:
        return iter([span for one in self.message.resource_spans for scope in one.scope_spans for span in scope.spans])

    def status_codes(self) -> list[int]:
        """Return the status code of each span."""
        return [span.status.code for span in self.spans()]

    def extents(self) -> list[int]:
        """Return, after each span, the nanoseconds from the earliest start to the latest end so far."""
        return _extents([(span.start_time_unix_nano, span.end_time_unix_nano) for span in self.spans()])

    def attribute_values(self, key: str) -> list[object]:
        """Return the OTTL values of the attribute ``key`` in the resources and spans that have it."""
        owners = [one.resource for one in self.message.resource_spans] + list(self.spans())
        found = [Map(owner.attributes).find(key) for owner in owners]
        return [get_value(value) for value in found if value is not None]


@final
class EncodedTrace:
    """A buffered trace, with the interface of ``Trace``.

    While ``is_encoded``, what most policies ask for is read from the ``fragments`` without decoding them.
    """

    def __init__(self, id_: bytes, fragments: list[Fragment], span_count: int, size: int) -> None:
        self.id = id_
        self.span_count = span_count
        self.size = size
        self.is_encoded = prefers_encoded()
        self._fragments = fragments
        self._decoded: Trace | None = None
        self._views: list[View] | None = None

    def decoded(self) -> Trace:
        trace = self._decoded
        if trace is None:
            trace = self._decoded = Trace(self.id, joined(self._fragments), self.span_count, self.size)
        return trace

    @property
    def message(self) -> Any:
        return self.decoded().message

    def spans(self) -> Iterator[Any]:
        return self.decoded().spans()

    def status_codes(self) -> list[int]:
        if not self.is_encoded:
            return self.decoded().status_codes()
        return [status_code(span) for span in self._span_views()]

    def extents(self) -> list[int]:
        if not self.is_encoded:
            return self.decoded().extents()
        return _extents([(span.fixed64(SPAN_START_TIME), span.fixed64(SPAN_END_TIME)) for span in self._span_views()])

    def attribute_values(self, key: str) -> list[object]:
        if not self.is_encoded:
            return self.decoded().attribute_values(key)
        wanted = key_of(key)
        resources = [View(RESOURCE_SPANS, one.head, 0, 0, len(one.head)).head() for one in self._fragments]
        pairs = [view.peek(wanted) for view in resources + self._span_views()]
        return [pair.get() for pair in pairs if pair is not None]

    def _span_views(self) -> list[View]:
        views = self._views
        if views is None:
            views = self._views = []
            for fragment in self._fragments:
                for _, spans in fragment.scopes:
                    for span in spans:
                        _tag, start, end = next_field(span, 0, len(span))
                        views.append(View(SPAN, span, 0, start, end))
        return views


def _extents(times: list[tuple[int, int]]) -> list[int]:
    extents: list[int] = []
    first = last = 0
    for start, end in times:
        if not first or start < first:
            first = start
        last = max(last, end)
        extents.append(last - first)
    return extents


type AnyTrace = Trace | EncodedTrace
type Policy = Callable[[AnyTrace], Decision]
"""A sampling policy: returns its decision for a trace, or raises ``OttlError`` if evaluation fails."""


def decision_if(is_sampled: bool) -> Decision:
    return Decision.SAMPLED if is_sampled else Decision.NOT_SAMPLED
