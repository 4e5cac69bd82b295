"""Series keys that are read from encoded spans. Spans with equal keys are counted in the same series."""

from typing import Final, final

from sextant.telemetry.pdata.wire_reader import key_of
from sextant.telemetry.wireplan.nodes import Matcher
from sextant.telemetry.wireplan.views import SPAN_END_TIME, SPAN_KIND, SPAN_NAME, SPAN_START_TIME, View, status_code

_TRACE_STATE: Final = 0x1A
_MAX_PEEKS: Final = 3
"""With more dimensions, reading all attributes once is faster than searching for each."""
EncodedSeriesKey = tuple[object, ...]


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

    def of_span(self, span: View) -> EncodedSeriesKey | None:
        """Return a span's series key, or None if it must be decoded: for its events, or for its sampling weight."""
        if "ot=" in span.text(_TRACE_STATE) or (self._counts_events and span.children()):
            return None
        values = self.dimensions(span)
        values.append(span.binary(SPAN_NAME))
        values.append(span.enum(SPAN_KIND))
        values.append(status_code(span))
        return tuple(values)


def duration_of(span: View) -> int:
    """Return a span's duration in nanoseconds, or 0 if it ends before it starts."""
    return max(0, span.fixed64(SPAN_END_TIME) - span.fixed64(SPAN_START_TIME))
