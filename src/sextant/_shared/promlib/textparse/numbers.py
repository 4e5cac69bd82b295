"""Bulk parsing of sample values and timestamps.

The text after each line's series is gathered into one buffer and given to a JSON parser, the fastest available parser
of correctly rounded decimals. Anything that is not a plain number is parsed individually.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import orjson
from numpy.typing import NDArray

from sextant._shared.promlib.textparse.columns import Floats, Integers

_NEWLINE: Final = 10
_SPACE: Final = 32
_PLAIN: Final = b"0123456789.+-eE\n"
_COMMAS: Final = bytes.maketrans(b"\n ", b",,")
_COMMAS_FOR_LINES: Final = bytes.maketrans(b"\n", b",")
_TIME_DIGITS: Final = 13
"""The length of a timestamp in milliseconds from the year 2001 to 2286."""
_DIGIT_VALUES: Final = 10.0 ** np.arange(_TIME_DIGITS - 1, -1, -1)
_TIME_FIELD: Final = np.dtype((np.void, _TIME_DIGITS + 1))
_NAMED: Final = frozenset(name.encode() for word in ("inf", "infinity") for name in (word, f"+{word}", f"-{word}")) | {
    b"nan"
}


@dataclass(slots=True)
class Numbers:
    """The sample values parsed from a run of lines.

    For lines with a timestamp, it also holds their indexes and their timestamps in the format's own unit.
    """

    values: Floats
    stamped: Integers | None = None
    times: Floats | None = None


def number(text: bytes) -> float:
    """Parse a float as Go does.

    Raises:
        ValueError: the text is not a number, or is out of range.

    """
    value = float(text)
    if b"_" in text or text != text.strip():
        raise ValueError(text)
    if value - value != 0 and text.lower() not in _NAMED:
        raise ValueError(text)
    return value


def read_numbers(text: bytes, count: int) -> Numbers | None:
    """Parse ``count`` lines, each a value and an optional timestamp. Return None if any line has another form."""
    rest = text.translate(None, _PLAIN)
    if rest:
        blank = rest.replace(b" ", b"")
        if blank and blank != b"NaN" * (len(blank) // 3):
            return _one_by_one(text, count)
        if blank:
            text = text.replace(b"NaN", b"null")
        if len(rest) != len(blank):
            return _with_times(text, count)
    values = _parse(text, count)
    return _one_by_one(text.replace(b"null", b"NaN"), count) if values is None else Numbers(values)


def _parse(text: bytes, count: int, commas: bytes = _COMMAS) -> Floats | None:
    if b"-" in text and (b"-0\n" in text or b"-0 " in text):
        return None  # an integer has no negative zero
    try:
        parsed = orjson.loads(b"[%b]" % text.translate(commas)[:-1])
    except orjson.JSONDecodeError:
        return None
    return np.fromiter(parsed, np.float64, count) if len(parsed) == count else None


def _with_times(text: bytes, count: int) -> Numbers | None:
    data = np.frombuffer(text, dtype=np.uint8)
    ends = np.flatnonzero(data == _NEWLINE)
    if (numbers := _with_usual_times(data, ends, count)) is not None:
        return numbers
    begins = np.concatenate(([0], ends[:-1] + 1))
    spaces = np.add.reduceat((data == _SPACE).view(np.uint8), begins, dtype=np.int64)
    parsed = _parse(text, count + int(spaces.sum())) if spaces.max() == 1 else None
    if parsed is None:
        return _one_by_one(text.replace(b"null", b"NaN"), count)
    stamped = np.flatnonzero(spaces)
    time_places = stamped + np.arange(1, len(stamped) + 1)
    return Numbers(np.delete(parsed, time_places), stamped, parsed[time_places])


def _with_usual_times(data: NDArray[np.uint8], ends: Integers, count: int) -> Numbers | None:
    """Parse lines that all end in a timestamp of ``_TIME_DIGITS`` digits, as cAdvisor's and federation's do."""
    starts = ends - _TIME_FIELD.itemsize
    if len(ends) != count or starts[0] < 0:
        return None
    rest = data.copy()
    fields = np.ndarray(len(rest) - _TIME_DIGITS, _TIME_FIELD, rest, strides=(1,))  # one begins at each byte
    found = fields[starts].view(np.uint8).reshape(count, -1)
    digits = found[:, 1:] - np.uint8(ord("0"))
    if (found[:, 0] != _SPACE).any() or digits.max() > 9:
        return None
    fields[starts] = b" " * _TIME_FIELD.itemsize  # white space to the JSON parser
    values = _parse(rest.tobytes(), count, _COMMAS_FOR_LINES)
    return None if values is None else Numbers(values, np.arange(count), np.einsum("ij,j", digits, _DIGIT_VALUES))


def _one_by_one(text: bytes, count: int) -> Numbers | None:
    lines = text.split(b"\n")[:-1]
    if len(lines) != count:
        return None
    values = np.empty(count, dtype=np.float64)
    stamped: list[int] = []
    times: list[float] = []
    try:
        for place, line in enumerate(lines):
            value, *more = filter(None, line.replace(b"\t", b" ").split(b" "))
            values[place] = number(value)
            if more:
                stamped.append(place)
                times.append(number(*more))
    except ValueError, TypeError:
        return None
    if not stamped:
        return Numbers(values)
    return Numbers(values, np.array(stamped), np.array(times))
