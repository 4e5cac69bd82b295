"""ingress-nginx's annotations that say which requests a canary Ingress gets."""

from typing import Final, NamedTuple

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.mesh.model.annotation_reader import AnnotationReader

_MAX_PROGRAM_SIZE: Final = 30_000  # a proxy's bootstrap allows 32768


class CanaryRules(NamedTuple):
    """The header decides first, then the cookie, then the weight. ``header_pattern`` matches a whole value."""

    header: str = ""
    header_value: str = ""
    header_pattern: str = ""
    cookie: str = ""
    weight: int = 0
    total: int = 100


def read_canary_rules(reader: AnnotationReader) -> CanaryRules:
    total = max(int(reader.text("canary-weight-total", r"\d{1,9}", "a number", "100")), 100)
    return CanaryRules(
        header=reader.text("canary-by-header", r"[\w.-]+", "a header's name").lower(),
        header_value=reader.text("canary-by-header-value", r"[^\x00-\x1f\x7f]+", "one line of text"),
        header_pattern=reader.read("canary-by-header-pattern", _anywhere, ""),
        cookie=reader.text("canary-by-cookie", r"[\w.-]+", "a cookie's name"),
        weight=min(int(reader.text("canary-weight", r"\d{1,9}", "a number", "0")), total),
        total=total,
    )


def _anywhere(pattern: str) -> str:
    whole = f".*(?:{pattern}).*"
    try:
        Regex(pattern)  # on its own too, or it could close the group around it
        size = Regex(whole).program_size
    except PatternError as error:
        raise ValueError("a regular expression of RE2") from error
    if size > _MAX_PROGRAM_SIZE:
        raise ValueError("small enough for Envoy")
    return whole
