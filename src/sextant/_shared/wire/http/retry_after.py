"""The ``Retry-After`` header (RFC 9110, section 10.2.3)."""

from datetime import UTC
from email.utils import parsedate_to_datetime


def retry_after_seconds(value: str, now: float) -> float | None:
    """Parse a ``Retry-After`` header, a number of seconds or an HTTP date, into a delay in seconds.

    ``now`` is the current Unix time, from which a date is counted. Returns None if the value is invalid.
    """
    text = value.strip()
    if text.isascii() and text.isdecimal():
        return float(text)
    try:
        date = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return None
    return max((date if date.tzinfo else date.replace(tzinfo=UTC)).timestamp() - now, 0.0)
