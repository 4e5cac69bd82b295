"""OpenTelemetry spans for reconciles and API requests, in a program that has imported OpenTelemetry itself.

The library is looked up and never imported, so it is no dependency and costs other programs nothing.
"""

import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cache
from importlib import import_module
from typing import Any, Final

_API: Final = "opentelemetry.trace"


def span(name: str, attributes: Mapping[str, str]) -> AbstractContextManager[object]:
    """Return a block that is the root span of a new trace. An exception that leaves it marks the span as failed."""
    if _API not in sys.modules:
        return nullcontext()
    no_parent = sys.modules["opentelemetry.context"].Context()
    block: AbstractContextManager[object] = _tracer().start_as_current_span(name, no_parent, attributes=attributes)
    return block


def is_in_span() -> bool:
    """Whether the running code is inside a span that is recorded."""
    return _API in sys.modules and bool(sys.modules[_API].get_current_span().is_recording())


class RequestSpan:
    """The client span of one request. ``headers`` make the API server's spans its children."""

    def __init__(self, current: Any) -> None:
        self._span = current
        self.headers: dict[str, str] = {}
        import_module("opentelemetry.propagate").inject(self.headers)

    def record_status(self, status: int) -> None:
        self._span.set_attribute("http.response.status_code", status)
        if status >= 400 and status != 404:  # controllers ask for missing objects as a matter of course
            self._span.set_attribute("error.type", str(status))
            self._span.set_status(sys.modules[_API].StatusCode.ERROR)


@contextmanager
def request_span(method: str, url: str) -> Iterator[RequestSpan]:
    """Make the block a client span of the current span, by the semantic conventions for HTTP."""
    attributes = {"http.request.method": method, "url.full": url}
    kind = sys.modules[_API].SpanKind.CLIENT
    with _tracer().start_as_current_span(method, kind=kind, attributes=attributes) as current:
        yield RequestSpan(current)


@cache
def _tracer() -> Any:
    """Return the tracer. One that is taken before the SDK is set up follows it later."""
    return sys.modules[_API].get_tracer("sextant.client")
