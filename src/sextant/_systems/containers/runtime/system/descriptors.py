"""Reading and writing pipes and terminals without blocking, on any event loop."""

import asyncio
import contextlib
import errno
import os
from collections.abc import Callable

_LARGEST_PIPE = 1 << 20


class Descriptor:
    """An owned file descriptor of a pipe or terminal, with asynchronous reads and writes."""

    def __init__(self, number: int) -> None:
        self.number = number
        self._rest = b""
        self._waiting: set[asyncio.Future[None]] = set()
        os.set_blocking(number, False)

    async def read(self, limit: int = 65536) -> bytes:
        """Read up to ``limit`` bytes, waiting for at least one; ``b""`` at EOF. A terminal's EIO counts as EOF."""
        while self.number >= 0:
            try:
                return os.read(self.number, limit)
            except BlockingIOError:
                loop = asyncio.get_running_loop()
                await self._ready(loop.add_reader, loop.remove_reader)
            except OSError as problem:
                if problem.errno == errno.EIO:
                    return b""
                raise
        piece, self._rest = self._rest[:limit], self._rest[limit:]
        return piece

    def cut_off(self) -> None:
        """Close the descriptor, but keep the data written so far readable."""
        with contextlib.suppress(OSError):  # there is no more for now, or the terminal has ended
            while len(self._rest) < _LARGEST_PIPE and (piece := os.read(self.number, _LARGEST_PIPE)):
                self._rest += piece
        self.close()

    async def write(self, data: bytes) -> bool:
        """Write all of ``data``; return False if the reader has closed."""
        view = memoryview(data)
        while view:
            if self.number < 0:
                return False
            try:
                view = view[os.write(self.number, view) :]
            except BlockingIOError:
                loop = asyncio.get_running_loop()
                await self._ready(loop.add_writer, loop.remove_writer)
            except OSError as problem:
                if problem.errno in (errno.EPIPE, errno.EIO):
                    return False
                raise
        return True

    async def _ready(self, add: Callable[..., object], remove: Callable[[int], object]) -> None:
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        number = self.number
        self._waiting.add(future)
        add(number, _wake, future)
        try:
            await future
        finally:
            self._waiting.discard(future)
            if self.number == number:
                remove(number)

    def close(self) -> None:
        """Close the descriptor. Pending reads see EOF."""
        number, self.number = self.number, -1
        if number >= 0:
            loop = asyncio.get_running_loop()
            loop.remove_reader(number)
            loop.remove_writer(number)
            os.close(number)
        for future in self._waiting:
            _wake(future)


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
