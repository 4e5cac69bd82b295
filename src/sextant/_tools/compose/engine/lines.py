"""Cuts the engine's stream of a container's output into lines for the printer."""

from itertools import groupby
from operator import itemgetter

from sextant._tools.compose.engine.client import STDERR, STDOUT, Stream
from sextant._tools.compose.printer import Printer

_LONGEST_LINE = 16 << 20


def print_stream(printer: Printer, name: str, source: Stream, *, keeps_stderr: bool = False) -> None:
    """Print a log or an attached process's output up to its end: all to standard output, unless it is kept."""
    unfinished = {STDOUT: bytearray(), STDERR: bytearray()}
    with source:
        for batch in source.frames():
            for stream, frames in groupby(batch, itemgetter(0)):
                data = b"".join(map(itemgetter(1), frames))
                printer.lines(name, _finish_lines(unfinished[stream], data), stream if keeps_stderr else STDOUT)
    for stream, rest in unfinished.items():
        if rest:
            printer.lines(name, [bytes(rest)], stream if keeps_stderr else STDOUT)


def _finish_lines(unfinished: bytearray, data: bytes) -> list[bytes]:
    """Return the lines that ``data`` completes, and leave the beginning of the next in ``unfinished``."""
    if len(unfinished) > _LONGEST_LINE:
        data = b"\n" + data
    *lines, rest = data.split(b"\n")
    if lines:
        lines[0] = bytes(unfinished) + lines[0]
        unfinished.clear()
    unfinished += rest
    return lines
