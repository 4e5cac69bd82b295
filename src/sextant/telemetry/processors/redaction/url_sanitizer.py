"""Reduces the cardinality of URL paths by replacing IDs with ``*``."""

from typing import Any, Final

from sextant.foundation.regex import Regex
from sextant.telemetry.ottl.values import Map

_MOST_SEGMENTS: Final = 10
_WORD: Final = Regex(r"[A-Za-z][0-9]?|[A-Za-z_. -]+")
_VOWEL: Final = Regex("[aeiouyAEIOUY]")
_SHORT: Final = 4
_CONSONANTS: Final = Regex("[^aeiouyAEIOUY_. -]{6}")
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
    return "/".join(segment if not segment or _is_word(segment) else "*" for segment in segments)


def _is_word(segment: str) -> bool:
    if not _WORD.fullmatch(segment):
        return False
    return len(segment) <= _SHORT or (_VOWEL.search(segment) and not _CONSONANTS.search(segment))


def sanitized_name(span: Any) -> str | None:
    """Return an HTTP span's name without its query, and with ID-like path segments replaced by ``*``.

    Return None for other spans, if the name is unchanged, or if only ``*`` and ``/`` would remain.
    """
    if span.kind not in _SERVER_OR_CLIENT:
        return None
    attributes = Map(span.attributes)
    if "/" not in span.name and not any(attributes.find(key) is not None for key in _HTTP):
        return None
    name = sanitized(span.name)
    return None if name == span.name or not set(name) - {"*", "/"} else name
