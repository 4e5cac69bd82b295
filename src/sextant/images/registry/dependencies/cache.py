"""The dependency proxy's files. One is visible only after it has been verified and is durable."""

import asyncio
import contextlib
import hashlib
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from sextant.foundation.clock import timeout
from sextant.foundation.component import Host
from sextant.foundation.files import fsync_dir
from sextant.images.registry.dependencies.errors import MissingError, ProxyError

FRESH_SECONDS = 300.0
_PATIENCE_SECONDS = 5.0
"""How long a request waits for a newer listing when it has an older one. pip gives up after 15 s."""

Fill = Callable[[Path], Awaitable[None]]
"""Writes and verifies a file, or raises ``ProxyError``."""


class DependencyCache:
    """Files by key. Concurrent requests share one download, which goes on if they give up."""

    def __init__(self, directory: Path, host: Host) -> None:
        self._directory, self._partial = directory, directory / "partial"
        self._host = host
        self._downloads: dict[str, asyncio.Future[Exception | None]] = {}
        self._checked: dict[str, float] = {}
        shutil.rmtree(self._partial, ignore_errors=True)

    def path(self, key: str) -> Path:
        return self._directory / hashlib.sha256(key.encode()).hexdigest()

    async def immutable(self, key: str, fill: Fill) -> Path:
        """Return a file that is downloaded once and never changes."""
        if not self.path(key).exists():
            await self._download(key, fill)
        return self.path(key)

    async def listing(self, key: str, read: Callable[[], Awaitable[bytes]]) -> bytes:
        """Return a document that is read again after ``FRESH_SECONDS``. If the upstream fails, the old one stays."""

        async def fill(file: Path) -> None:
            await asyncio.to_thread(file.write_bytes, await read())

        clock, path = self._host.clock, self.path(key)
        if not path.exists():
            await self._first_listing(key, fill)
            self._checked[key] = clock.monotonic()
        elif key not in self._checked or clock.monotonic() - self._checked[key] > FRESH_SECONDS:
            try:
                async with timeout(clock, _PATIENCE_SECONDS):
                    await self._download(key, fill)
            except (ProxyError, OSError) as problem:
                reason = "it is gone upstream" if isinstance(problem, MissingError) else repr(problem)
                self._host.logger.warning("%s is served from the cache: %s", key, reason)
            self._checked[key] = clock.monotonic()
        return await asyncio.to_thread(path.read_bytes)

    async def _first_listing(self, key: str, fill: Fill) -> None:
        """Download a listing. If the upstream fails, one that it lacked the last time is still missing.

        To find a package's module, ``go`` asks for each prefix of its path, and goes on only after a 404.
        """
        absence = self.path(f"absent/{key}")
        try:
            async with timeout(self._host.clock, _PATIENCE_SECONDS if absence.exists() else None):
                await self._download(key, fill)
        except MissingError:
            absence.touch()
            raise
        except (ProxyError, TimeoutError) as problem:
            if not absence.exists():
                raise
            raise MissingError(f"{key} was not found when the upstream last answered") from problem

    async def _download(self, key: str, fill: Fill) -> None:
        if key not in self._downloads:
            self._downloads[key] = asyncio.get_running_loop().create_future()
            self._host.spawn(self._run(key, fill), name="download of a dependency")
        if problem := await asyncio.shield(self._downloads[key]):
            raise problem

    async def _run(self, key: str, fill: Fill) -> None:
        partial, done = self._partial / self.path(key).name, self._downloads[key]
        try:
            self._partial.mkdir(parents=True, exist_ok=True)
            await fill(partial)
            await asyncio.to_thread(self._publish, partial)
        except Exception as problem:  # noqa: BLE001 - raised in the requests that wait for it
            done.set_result(problem)
        else:
            done.set_result(None)
        finally:
            del self._downloads[key]
            done.cancel()
            with contextlib.suppress(OSError):
                partial.unlink()

    def _publish(self, partial: Path) -> None:
        with partial.open("rb") as file:
            os.fsync(file.fileno())
        partial.replace(self._directory / partial.name)
        fsync_dir(self._directory)


async def write_pieces(file: Path, pieces: AsyncIterator[bytes]) -> str:
    """Write a download to ``file``, and return its SHA-256 in hexadecimal."""
    digest = hashlib.sha256()
    with file.open("wb") as output:
        async for piece in pieces:
            digest.update(piece)
            output.write(piece)
    return digest.hexdigest()
