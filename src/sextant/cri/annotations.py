"""Annotations by which the node agent asks Sextant's runtime for more than the CRI has; others ignore them."""

from collections.abc import Mapping

LOG_MAX_BYTES, LOG_MAX_FILES = "sextant.dev/log-max-bytes", "sextant.dev/log-max-files"


def log_limits(annotations: Mapping[str, str]) -> list[int]:
    """Return the size at which the runtime rotates a log by itself, and how many files it keeps; none if not asked."""
    values = [annotations.get(key, "") for key in (LOG_MAX_BYTES, LOG_MAX_FILES)]
    return list(map(int, values)) if all(map(str.isdecimal, values)) else []
