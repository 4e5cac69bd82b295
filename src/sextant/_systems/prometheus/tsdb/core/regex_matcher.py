"""Fast paths for regular expression matchers that amount to a set of literals or a prefix."""

import re
from functools import lru_cache
from typing import Final

MAX_ALTERNATIVES: Final = 1024
_LITERAL: Final = re.compile(r"(?:[^\\.+*?()|\[\]{}^$]|\\[.+*?()|\[\]{}^$\\/-])*")


@lru_cache(maxsize=1024)
def alternatives(pattern: str) -> tuple[str, ...] | None:
    """Return the literals that a pattern such as ``a|b`` or ``(a|b)`` matches, or None for other patterns."""
    body = pattern[1:-1] if pattern.startswith("(") and pattern.endswith(")") and pattern.count("(") == 1 else pattern
    parts = body.split("|")
    if len(parts) > MAX_ALTERNATIVES or not all(_LITERAL.fullmatch(part) for part in parts):
        return None
    return tuple(_unescape(part) for part in parts)


@lru_cache(maxsize=1024)
def prefix(pattern: str) -> tuple[str, int] | None:
    """Return the prefix and minimum length for patterns like ``text.*`` and ``text.+``, or None for others."""
    if not pattern.endswith((".*", ".+")) or not _LITERAL.fullmatch(pattern[:-2]):
        return None
    literal = _unescape(pattern[:-2])
    return literal, len(literal) + pattern.endswith("+")


def _unescape(part: str) -> str:
    return re.sub(r"\\(.)", r"\1", part)
