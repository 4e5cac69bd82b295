"""Span signatures: what decides a span's series, read from the encoded span. Equal signatures mean the same series."""

from typing import Final

from sextant.telemetry.wireplan.nodes import Matcher
from sextant.telemetry.wireplan.views import View

_TRACE_STATE: Final = 0x1A
_NAME: Final = 0x2A
_KIND: Final = 0x30
_START_TIME: Final = 0x39
_END_TIME: Final = 0x41
_STATUS: Final = 0x7A
_CODE: Final = 0x18
Signature = tuple[object, ...]


def dimension_values(view: View, is_dimension: Matcher | None) -> list[object]:
    """Return the keys and encoded values of the attributes that are dimensions."""
    values: list[object] = []
    if is_dimension is not None:
        for pair in view.attributes().pairs:
            if is_dimension.matches(pair.key):
                values.append(pair.key)
                values.append(pair.encoded_value())
    return values


def span_signature(span: View, is_dimension: Matcher | None, counts_events: bool) -> Signature | None:
    """Return a span's signature, or None if there is more to count: its events, or the spans that it stands for."""
    if "ot=" in span.text(_TRACE_STATE) or (counts_events and span.children()):
        return None
    values = dimension_values(span, is_dimension)
    values.append(span.binary(_NAME))
    values.append(span.enum(_KIND))
    values.append(span.inner(_STATUS).enum(_CODE))
    return tuple(values)


def duration_of(span: View) -> int:
    """Return a span's duration in nanoseconds, or 0 if it ends before it starts."""
    return max(0, span.fixed64(_END_TIME) - span.fixed64(_START_TIME))
