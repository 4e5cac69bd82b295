"""Joins the lines of a traceback, of Python, Java, Node.js or Go, into one record with the message before it."""

import re
from typing import Final

from sextant._shared.foundation.formats.loglines.frames import AT_FRAME, EXCEPTION, PYTHON_CHAIN, PYTHON_TRACEBACK
from sextant._shared.foundation.formats.loglines.levels import ERROR, WARN
from sextant._shared.foundation.terminal import without_colours
from sextant._systems.collector.receivers.pod_logs.formats import recognize
from sextant._systems.collector.receivers.stanza.entry import Entry

MAX_GAP: Final = 250_000_000
"""The longest pause between the lines of a record, in nanoseconds."""
MAX_CHARACTERS: Final = 256 << 10
"""A record ends after the line that reaches this size."""

# What the lines of a record so far have been.
_MESSAGE: Final = 0
_PYTHON_FRAMES: Final = 1
_PYTHON_END: Final = 2
_PYTHON_CHAIN: Final = 3
_FRAMES: Final = 4
_NODE_LOCATION: Final = 5
_NODE_SOURCE: Final = 6
_GO: Final = 7

_EXCEPTION_NOTES: Final = ("LINE ", "DETAIL:", "HINT:", "CONTEXT:", "[SQL: ", "[parameters: ", "(Background on this")
_AFTER_FRAMES: Final = ("Caused by: ", "Node.js v", "Emitted 'error' event")
_LOCATION: Final = re.compile(r"(?:node:\S+|(?:file://)?/\S+\.[cm]?[jt]s):\d+$")
_GOROUTINE: Final = re.compile(r"goroutine \d+ .*\]:$")
_GO_LINE: Final = re.compile(r"[^\s(]+\(\S*(?:, \S+)*\)$|created by |\[signal |runtime stack:|exit status |\.\.\.")


class Joiner:
    """Turns the lines of one output stream into records. The last record is held until it cannot grow any more.

    An indented or blank line always belongs to the record before it. A traceback without a level is an error.
    """

    def __init__(self) -> None:
        self._entry: Entry | None = None
        self._lines: list[str] = []
        self._size = 0
        self._state = _MESSAGE
        self._is_traceback = False
        self.last_time = 0

    @property
    def is_empty(self) -> bool:
        return self._entry is None

    @property
    def held(self) -> Entry | None:
        """The record that may still grow."""
        return self._entry

    def add(self, time: int, line: str, records: list[Entry]) -> None:
        """Take a line, and append the record that it completes, if any, to ``records``."""
        plain, entry = without_colours(line), self._entry
        is_near = entry is not None and time - self.last_time <= MAX_GAP and self._size < MAX_CHARACTERS
        self.last_time = time
        if entry is not None and is_near and self._continues(plain, entry.severity):
            self._lines.append(line)
            self._size += len(line) + 1
            return
        self.flush(records)
        entry = self._entry = Entry(line, time=time)
        self._lines, self._size, self._state, self._is_traceback = [line], len(line), _MESSAGE, False
        recognize(entry, plain)
        if plain.endswith(PYTHON_TRACEBACK):
            self._enter(_PYTHON_FRAMES)
        elif plain.startswith(("/", "node:", "file:")) and _LOCATION.match(plain):
            self._state = _NODE_LOCATION

    def flush(self, records: list[Entry]) -> None:
        entry, self._entry = self._entry, None
        if entry is not None:
            if len(self._lines) > 1:
                entry.body = "\n".join(self._lines)
            if self._is_traceback and not entry.severity:
                entry.severity = ERROR
            records.append(entry)

    def _enter(self, state: int) -> bool:
        self._state, self._is_traceback = state, True
        return True

    def _continues(self, line: str, severity: int) -> bool:
        state = self._state
        if state == _NODE_LOCATION:
            self._state = _NODE_SOURCE
            return True
        if not line or line[0] in " \t":
            if state in (_MESSAGE, _NODE_SOURCE) and AT_FRAME.match(line):
                self._enter(_FRAMES)
            elif state == _MESSAGE and line.endswith(PYTHON_TRACEBACK):  # of an exception group
                self._enter(_PYTHON_END)
            return True
        if state == _MESSAGE:
            return self._follows_message(line, severity)
        if state == _PYTHON_FRAMES:
            return self._enter(_PYTHON_END)  # the exception
        if state == _PYTHON_END:
            return self._enter(_PYTHON_CHAIN) if line.startswith(PYTHON_CHAIN) else line.startswith(_EXCEPTION_NOTES)
        if state == _PYTHON_CHAIN:
            return line == PYTHON_TRACEBACK and self._enter(_PYTHON_FRAMES)
        if state == _FRAMES:
            return line == "}" or line.startswith(_AFTER_FRAMES)
        if state == _NODE_SOURCE:
            return line.startswith("^") or EXCEPTION.match(line) is not None
        return _GO_LINE.match(line) is not None or _GOROUTINE.match(line) is not None

    def _follows_message(self, line: str, severity: int) -> bool:
        if line.startswith("goroutine ") and _GOROUTINE.match(line):
            return self._enter(_GO)
        if line == PYTHON_TRACEBACK:
            is_announced = severity >= WARN or self._lines[0].startswith("Exception ")  # in a thread
            return is_announced and self._enter(_PYTHON_FRAMES)
        if severity < WARN:
            return False
        return line.startswith(("[signal ", "runtime stack:")) or EXCEPTION.match(line) is not None
