"""Span signatures: what decides a span's series, read from the encoded span. Equal signatures mean the same series."""

from typing import Final, final

from sextant.telemetry.pdata.wire_reader import key_of
from sextant.telemetry.wireplan.nodes import Matcher
from sextant.telemetry.wireplan.views import SPAN_END_TIME, SPAN_START_TIME, View, status_code

_TRACE_STATE: Final = 0x1A
_NAME: Final = 0x2A
_KIND: Final = 0x30
_MOST_PEEKS: Final = 3
"""With more dimensions, reading all attributes once is faster than searching for each."""
Signature = tuple[object, ...]


@final
class Signer:
    """Reads signatures. The dimensions are the attributes with these ``names``, and those that match ``globs``."""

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
        elif len(self._keys) > _MOST_PEEKS:
            view.attributes()
        for key in self._keys:
            found = view.peek(key)
            values.append(None if found is None else found.encoded_value())
        return values

    def of_span(self, span: View) -> Signature | None:
        """Return a span's signature, or None if there is more to count: its events, or the spans it stands for."""
        if "ot=" in span.text(_TRACE_STATE) or (self._counts_events and span.children()):
            return None
        values = self.dimensions(span)
        values.append(span.binary(_NAME))
        values.append(span.enum(_KIND))
        values.append(status_code(span))
        return tuple(values)


def duration_of(span: View) -> int:
    """Return a span's duration in nanoseconds, or 0 if it ends before it starts."""
    return max(0, span.fixed64(SPAN_END_TIME) - span.fixed64(SPAN_START_TIME))
