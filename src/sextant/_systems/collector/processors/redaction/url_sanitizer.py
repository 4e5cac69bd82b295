"""Reduces the cardinality of URL paths by replacing IDs with ``*``."""

import re
from typing import Any, Final

from sextant._systems.collector.wireplan.nodes import Memo

_MOST_SEGMENTS: Final = 10
_is_word: Final = re.compile(
    r"[a-z][0-9]|[a-z_. -]{1,4}|(?=.*?[aeiouy])(?!.*[^aeiouy_. -]{6})[a-z_. -]++", re.ASCII | re.IGNORECASE
).fullmatch
"""A version such as ``v1``, a short word, or a longer one with a vowel and without six consonants in a row."""
_HTTP: Final = (
    "http.route",
    "http.request.method",
    "http.request.method_original",
    "http.response.status_code",
    "url.full",
    "http.scheme",
    "http.target",
    "http.method",
    "http.url",
)
_SERVER_OR_CLIENT: Final = (2, 3)


def sanitized(path: str) -> str:
    """Strip a URL path's query, and replace segments that contain digits or do not look like words with ``*``."""
    segments = path.partition("?")[0].partition("#")[0].partition("&")[0].split("/")[:_MOST_SEGMENTS]
    return "/".join([segment if not segment or _is_word(segment) else "*" for segment in segments])


_NAMES: Final = Memo(sanitized)


def sanitized_name(span: Any) -> str | None:
    """Return an HTTP span's name without its query, and with ID-like path segments replaced by ``*``.

    Return None for other spans, if the name is unchanged, or if only ``*`` and ``/`` would remain.
    """
    if span.kind not in _SERVER_OR_CLIENT:
        return None
    name = str(_NAMES.call(span.name))
    if name == span.name or not name.strip("*/"):
        return None
    return name if "/" in span.name or any(pair.key in _HTTP for pair in span.attributes) else None
