"""The local terminal during ``exec``: raw mode and resize events."""

import asyncio
import os
import shutil
import signal
import sys
import threading
from collections.abc import AsyncIterator
from contextlib import ExitStack
from types import TracebackType
from typing import Self

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.platform.terminals import raw_mode

_RESIZE_POLL_SECONDS = 0.25


def _size() -> os.terminal_size:
    return shutil.get_terminal_size() if sys.platform == "win32" else os.get_terminal_size(sys.stdin.fileno())


class Terminal:
    """A context manager that puts the terminal in raw mode, if requested, and always restores it."""

    def __init__(self, *, is_raw: bool) -> None:
        self.is_raw = is_raw
        self._restore = ExitStack()

    def __enter__(self) -> Self:
        if self.is_raw:
            self._restore.enter_context(raw_mode())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._restore.close()

    async def sizes(self) -> AsyncIterator[tuple[int, int]]:
        """Yield the terminal's size as (columns, rows): once at the start, then after each resize."""
        # Windows has no signal for a resize, and only the main thread can handle one.
        if sys.platform == "win32" or threading.current_thread() is not threading.main_thread():
            last = None
            while True:
                if (size := _size()) != last:
                    yield size.columns, size.lines
                last = size
                await SystemClock().sleep(_RESIZE_POLL_SECONDS)
        else:
            changed = asyncio.Event()
            loop = asyncio.get_running_loop()
            loop.add_signal_handler(signal.SIGWINCH, changed.set)
            try:
                while True:
                    size = _size()
                    yield size.columns, size.lines
                    await changed.wait()
                    changed.clear()
            finally:
                loop.remove_signal_handler(signal.SIGWINCH)
