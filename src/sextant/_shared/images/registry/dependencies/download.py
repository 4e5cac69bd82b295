"""A download into the dependency proxy's cache, which requests can follow before it is verified."""

import asyncio
import contextlib
import hashlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import BinaryIO

from sextant._shared.images.registry.dependencies.upstream import Upstream

HELD_BACK_BYTES = 1024
"""How much of a file's end no client gets before the file is verified. An archive's directory ends there."""
_PIECE_BYTES = 1 << 20


class Download:
    """A file that is written to ``partial`` and, once verified, moved to ``final``.

    ``size`` is what the upstream has announced, or None.
    """

    def __init__(self, partial: Path, final: Path) -> None:
        self.partial, self.final = partial, final
        self.size: int | None = None
        self._received = 0
        self._problem: Exception | None = None
        self._is_over = False
        self._changed = asyncio.Event()

    async def receive(self, upstream: Upstream, url: str, max_bytes: int) -> str:
        """Write the file at ``url`` to ``partial``, and return its SHA-256 in hexadecimal."""

        def announce(size: int) -> None:
            self.size = size

        async def counted() -> AsyncIterator[bytes]:
            async for piece in upstream.stream(url, max_bytes, announce):
                yield piece
                self._received += len(piece)
                self._notify()

        return await write_pieces(self.partial, counted())

    def end(self, problem: Exception | None) -> None:
        """Say that the file is at ``final``, or that it never will be because of ``problem``."""
        self._is_over, self._problem = True, problem
        self._notify()

    async def finished(self) -> Path:
        """Wait for the verified file, or raise why there is none."""
        while not self._is_verified():
            await self._changed.wait()
        return self.final

    async def begun(self) -> None:
        """Wait until the upstream has sent a part of the file, or raise why it will not."""
        while not (self._is_verified() or self._received):
            await self._changed.wait()

    async def pieces(self) -> AsyncIterator[bytes]:
        """Yield the file as it arrives, and its end once it is verified. If it is not, the problem is raised."""
        with await self._open() as file:
            while not self._is_verified():
                if (available := self._received - HELD_BACK_BYTES - file.tell()) > 0:
                    yield await asyncio.to_thread(file.read, min(available, _PIECE_BYTES))
                else:
                    await self._changed.wait()
            while piece := await asyncio.to_thread(file.read, _PIECE_BYTES):
                yield piece

    async def _open(self) -> BinaryIO:
        await self.begun()
        with contextlib.suppress(FileNotFoundError):  # it has just been moved
            if not self._is_over:
                return self.partial.open("rb")
        return (await self.finished()).open("rb")

    def _is_verified(self) -> bool:
        if self._problem is not None:
            raise self._problem
        return self._is_over

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


async def write_pieces(file: Path, pieces: AsyncIterator[bytes]) -> str:
    """Write a download to ``file``, and return its SHA-256 in hexadecimal. Each piece can be read before the next."""
    digest = hashlib.sha256()
    with file.open("wb") as output:
        async for piece in pieces:
            digest.update(piece)
            output.write(piece)
            output.flush()
    return digest.hexdigest()
