"""Numbers, times and tables as promtool prints them."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from sextant._shared.foundation.formats.go.durations import format_nanoseconds
from sextant._shared.foundation.tables import aligned_lines

_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB")
_LEAST_WIDTH: Final = 13


def table(rows: Sequence[Sequence[object]]) -> str:
    """Format rows as a text table with aligned columns, two spaces apart. Every line ends in a newline."""
    texts = [[str(cell) for cell in row] for row in rows]
    return "".join(f"{line}\n" for line in aligned_lines(texts, min_width=_LEAST_WIDTH, padding=2))


def shown_time(milliseconds: int, *, is_readable: bool) -> str:
    if not is_readable:
        return str(milliseconds)
    return f"{datetime.fromtimestamp(milliseconds // 1000, UTC):%Y-%m-%d %H:%M:%S} +0000 UTC"


def shown_bytes(count: int, *, is_readable: bool) -> str:
    """Format a byte count as a plain number, or like ``1MiB20KiB3B`` if ``is_readable``."""
    if not is_readable:
        return str(count)
    parts = []
    for unit in _UNITS:
        count, rest = divmod(count, 1024)
        if rest or (unit == "B" and not count):
            parts.append(f"{rest}{unit}")
        if not count:
            break
    return "".join(reversed(parts))


def shown_duration(milliseconds: int) -> str:
    """Format milliseconds as a Go duration string, such as ``1h59m45.5s``."""
    return format_nanoseconds(milliseconds * 10**6)
