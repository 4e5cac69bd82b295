"""Go's time layouts, which are written as the reference time ``Mon Jan 2 15:04:05 MST 2006``."""

import re
from datetime import UTC, datetime, timedelta
from typing import Final

OFFSETS: Final = ("070000", "07:00:00", "0700", "07:00", "07")
_CHUNK: Final = re.compile(
    rf"(January|Monday|(?:Jan|Mon)(?![a-z])|MST|0[1-6]|002|15|2006|__2|_2(?!006)|[1-5]|PM|pm|[-Z](?:{'|'.join(OFFSETS)})"
    r"|[.,](?:0++|9++)(?![0-9]))"
)
_DIRECTIVES: Final = {
    "January": "%B", "Jan": "%b", "Monday": "%A", "Mon": "%a", "MST": "UTC", "2006": "%Y", "002": "%j", "__2": "%_j",
    "01": "%m", "02": "%d", "03": "%I", "04": "%M", "05": "%S", "06": "%y", "15": "%H", "_2": "%e",
    "1": "%-m", "2": "%-d", "3": "%-I", "4": "%-M", "5": "%-S", "PM": "%p", "pm": "%P",
}  # fmt: skip


def chunks(layout: str) -> list[str]:
    """Split a layout into literal text, at the even positions, and the parts of the reference time between them."""
    return _CHUNK.split(layout)


class NanoTime(datetime):
    """A time that is printed with Go's precision. Arithmetic and comparisons see only its microseconds."""

    extra_nanoseconds = 0

    @classmethod
    def from_unix(cls, nanoseconds: int) -> NanoTime:
        time = cls(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=nanoseconds // 1000)
        time.extra_nanoseconds = nanoseconds % 1000
        return time


def nanosecond_of(time: datetime) -> int:
    return time.microsecond * 1000 + (time.extra_nanoseconds if isinstance(time, NanoTime) else 0)


def format_time(time: datetime, layout: str) -> str:
    """Format a time in UTC, like ``Time.Format``."""

    def fill(match: re.Match[str]) -> str:
        chunk = match[0]
        if chunk in _DIRECTIVES:
            return time.strftime(_DIRECTIVES[chunk])
        if chunk[0] in "Z-":
            return "Z" if chunk[0] == "Z" else f"+00{chunk[3:]}"
        fraction = f"{chunk[0]}{nanosecond_of(time):09}"[: len(chunk)]
        return fraction if chunk[1] == "0" else fraction.rstrip("0").rstrip(".,")

    return _CHUNK.sub(fill, layout)
