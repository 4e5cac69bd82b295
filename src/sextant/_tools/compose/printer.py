"""Prints containers' lines after their names, as in ``web-1  | listening``."""

import sys
import threading
from collections.abc import Iterable
from datetime import UTC, datetime

from sextant._tools.compose.output import Output

STDOUT, STDERR = 1, 2
_COLOURS = (36, 33, 32, 35, 34, 96, 93, 92, 95, 94)


class Printer:
    """Threads may share it."""

    def __init__(
        self, output: Output, *, is_coloured: bool = True, has_prefix: bool = True, adds_time: bool = False
    ) -> None:
        self._is_coloured = is_coloured and output.has_colours
        self._has_prefix = has_prefix
        self._adds_time = adds_time
        self._names: list[str] = []
        self._lock = threading.RLock()

    def register(self, names: Iterable[str]) -> None:
        """Make room for names, so that the first lines are aligned with later ones."""
        with self._lock:
            self._names = list(dict.fromkeys([*self._names, *names]))

    def lines(self, name: str, lines: Iterable[bytes], stream: int = STDOUT) -> None:
        self.register([name])
        width = max(map(len, self._names)) + 1
        prefix = self._coloured(name, f"{name:{width}} | ") if self._has_prefix else b""
        if self._adds_time:
            prefix += f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}000Z ".encode()
        self._write(stream, b"".join([prefix + line + b"\n" for line in lines]))

    def exited(self, name: str, code: int, *, is_restarting: bool = False) -> None:
        self.register([name])
        text = f"{name} exited with code {code}{' (restarting)' if is_restarting else ''}"
        self._write(STDOUT, self._coloured(name, text) + b"\n")

    def _coloured(self, name: str, text: str) -> bytes:
        if self._is_coloured:
            text = f"\x1b[{_COLOURS[self._names.index(name) % len(_COLOURS)]}m{text}\x1b[0m"
        return text.encode()

    def _write(self, stream: int, data: bytes) -> None:
        output = sys.stderr.buffer if stream == STDERR else sys.stdout.buffer
        with self._lock:
            output.write(data)
            output.flush()
