"""The local terminal during ``exec``: raw mode and resize events."""

import asyncio
import os
import signal
import sys
import termios
import tty
from collections.abc import AsyncIterator
from types import TracebackType
from typing import Any, Self


class Terminal:
    """A context manager that puts the terminal in raw mode, if requested, and always restores it."""

    def __init__(self, *, is_raw: bool) -> None:
        self.is_raw = is_raw
        self._before: list[Any] = []

    def __enter__(self) -> Self:
        if self.is_raw:
            self._before = termios.tcgetattr(sys.stdin)
            tty.setraw(sys.stdin)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._before:
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, self._before)

    async def sizes(self) -> AsyncIterator[tuple[int, int]]:
        """Yield the terminal's size as (columns, rows): once at the start, then after each resize."""
        changed = asyncio.Event()
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGWINCH, changed.set)
        try:
            while True:
                size = os.get_terminal_size(sys.stdin.fileno())
                yield size.columns, size.lines
                await changed.wait()
                changed.clear()
        finally:
            loop.remove_signal_handler(signal.SIGWINCH)
