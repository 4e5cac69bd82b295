"""A processor that drops health checks, removes tokens, takes ids out of names, and marks slow spans."""

import re

from sextant.telemetry import Span


def tidy(span: Span, *, slow_seconds: float) -> bool:
    """Change the span in place. Returning False drops it."""
    if span.name == "GET /healthz":
        return False
    span.attributes.pop("http.token", None)
    span.name = re.sub(r"/\d+\b", "/{id}", span.name)
    if span.seconds > slow_seconds:
        span.attributes["slow"] = True
    return True
