"""Tests many short texts against one regular expression, with one call of RE2 for each batch of them.

A call from Python costs several times what RE2 needs for a line. So a batch is joined by newlines and given to an
``RE2::Set`` whose pattern number *n* is "skip *n* lines, then find the expression in the next". The numbers that the
set reports, after one pass of its automaton, are those of the matching texts.
"""

import re
import time
from typing import Any, Final

from re2 import _re2

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.regex import MAX_PROGRAM_BYTES, Regex

SEPARATOR: Final = b"\xff"
"""A byte that UTF-8 does not have."""
_ANYWHERE: Final = _re2.RE2.Anchor.UNANCHORED
_CLOCK: Final = SystemClock()
_BATCH: Final = 48
_SEES_OTHER_LINES: Final = re.compile(r"\\[AzBCQ]|\(\?\w*-\w*m")
"""What may mean something else in a line of a batch than in a text of its own."""
_WARM_UP_SECONDS: Final = 0.1
_SECONDS_PER_BYTE: Final = 20e-9
"""A set that is slower than this has more states than RE2 can cache, and single calls are quicker."""


class BulkRegex:
    """A pattern that gives the results of ``Regex.search`` for many UTF-8 texts. It is for one thread."""

    def __init__(self, pattern: str) -> None:
        self._regex = Regex(pattern)
        is_local = not _SEES_OTHER_LINES.search(pattern)
        self._in_any_line = _re2.RE2(f"(?m){pattern}".encode(), _options()) if is_local else None
        self._set: Any = None
        self._wants_set = is_local
        self._allowance = _WARM_UP_SECONDS
        """The processor time by which the set may still fall behind ``_SECONDS_PER_BYTE``."""

    def search(self, texts: bytes, count: int) -> bytearray:
        """Return a byte for each of ``count`` texts joined by ``SEPARATOR``: 1 if it has a match, else 0."""
        lines = texts.replace(SEPARATOR, b"\n")
        if self._in_any_line and self._in_any_line.Match(_ANYWHERE, lines, 0, len(lines))[0][0] < 0:
            return bytearray(count)
        if self._wants_set and count > _BATCH:
            self._set, self._wants_set = _line_set(self._regex.pattern), False
        flags, start, width = bytearray(), 0, len(texts) * _BATCH * 3 // (4 * count)
        began, began_by_clock = time.thread_time(), _CLOCK.monotonic()
        while start <= len(texts):
            end = texts.find(SEPARATOR, start + width)
            batch = texts[start:end] if end >= 0 else texts[start:]
            flags += self._search_batch(batch)
            start += len(batch) + 1
            allowed = self._allowance + start * _SECONDS_PER_BYTE
            if self._set and _CLOCK.monotonic() - began_by_clock > allowed and time.thread_time() - began > allowed:
                self._set = None
        self._allowance = min(allowed - (time.thread_time() - began), _WARM_UP_SECONDS)
        return flags

    def _search_batch(self, batch: bytes) -> bytearray:
        count = len(batch) - len(batch.replace(SEPARATOR, b"")) + 1  # by memchr, which ``count`` does not use
        if self._set is None or (count == 1 and b"\n" in batch):
            return bytearray(self._regex.search(text.decode(errors="replace")) for text in batch.split(SEPARATOR))
        if count > _BATCH or b"\n" in batch:
            return self._search_halves(batch)
        flags = bytearray(count)
        for number in self._set.Match(batch.replace(SEPARATOR, b"\n")):
            flags[number] = 1
        return flags

    def _search_halves(self, batch: bytes) -> bytearray:
        middle = batch.find(SEPARATOR, len(batch) // 2)
        middle = batch.rfind(SEPARATOR) if middle < 0 else middle
        return self._search_batch(batch[:middle]) + self._search_batch(batch[middle + 1 :])


def _options() -> Any:
    options = _re2.RE2.Options()
    options.log_errors, options.never_capture, options.max_mem = False, True, MAX_PROGRAM_BYTES
    return options


def _line_set(pattern: str) -> Any:
    """Return the ``RE2::Set`` for a batch; None if it is too large."""
    options = _options()
    options.never_nl = True  # so only \C passes a newline
    lines = _re2.Set(_re2.RE2.Anchor.ANCHOR_START, options)
    numbers = [lines.Add(rf"(?m)(?:.*$\C){{{number}}}.*(?:{pattern}).*$".encode()) for number in range(_BATCH)]
    return lines if min(numbers) >= 0 and lines.Compile() else None
