"""Series keys that are read from encoded spans. Spans with equal keys are counted in the same series."""

from typing import Final, final

from sextant._systems.collector.pdata.wire_reader import key_of
from sextant._systems.collector.processors.probabilistic_sampler.decision import threshold_in
from sextant._systems.collector.wireplan.nodes import Matcher
from sextant._systems.collector.wireplan.views import (
    SPAN_END_TIME,
    SPAN_KIND,
    SPAN_NAME,
    SPAN_START_TIME,
    View,
    status_code,
)

_TRACE_STATE: Final = 0x1A
_MAX_PEEKS: Final = 3
"""With more dimensions, reading all attributes once is faster than searching for each."""
type EncodedSeriesKey = tuple[object, ...]


@final
class SeriesKeyReader:
    """Builds series keys. The dimensions are the attributes with these ``names``, and those that match ``globs``."""

    def __init__(self, names: list[str], globs: Matcher | None, counts_events: bool) -> None:
        self._keys = [key_of(name) for name in names]
        self._globs = globs
        self._counts_events = counts_events

    def dimensions(self, view: View) -> list[object]:
        """Return the encoded values of a span's or a resource's dimensions."""
        values: list[object] = []
        if self._globs is not None:
            attributes = view.attributes()
            for index in range(attributes.count()):
                name = attributes.key_at(index).text
                if self._globs.matches(name):
                    values.append((name, attributes.at(index).encoded_value()))
        elif len(self._keys) > _MAX_PEEKS:
            view.attributes()
        for key in self._keys:
            pair = view.peek(key)
            values.append(None if pair is None else pair.encoded_value())
        return values

    def of_events(self, span: View, span_key: EncodedSeriesKey) -> list[EncodedSeriesKey]:
        """Return the series key of each event of a span, if events are counted."""
        return [(span_key, *self.dimensions(event)) for event in span.children()] if self._counts_events else []

    def of_span(self, span: View) -> EncodedSeriesKey:
        """Return a span's series key. Its last item tells whether the span has a ``sampling_threshold``."""
        values = self.dimensions(span)
        values.append(span.binary(SPAN_NAME))
        values.append(span.enum(SPAN_KIND))
        values.append(status_code(span))
        values.append(sampling_threshold(span) is not None)
        return tuple(values)


def sampling_threshold(span: View) -> int | None:
    return threshold_in(span.text(_TRACE_STATE))


def duration_of(span: View) -> int:
    """Return a span's duration in nanoseconds, or 0 if it ends before it starts."""
    return max(0, span.fixed64(SPAN_END_TIME) - span.fixed64(SPAN_START_TIME))
