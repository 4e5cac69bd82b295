"""The dependency proxy's files. One is visible only after it has been verified and is durable."""

import asyncio
import contextlib
import hashlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.images.cache_limits import IN_USE_SECONDS, mark_used, trim_dependencies
from sextant._shared.images.registry.dependencies.download import Download, write_pieces
from sextant._shared.images.registry.dependencies.errors import ChecksumError, MissingError, ProxyError

__all__ = ["FRESH_SECONDS", "DependencyCache", "Fill", "Receive", "write_pieces"]

FRESH_SECONDS = 300.0
_PATIENCE_SECONDS = 5.0
"""How long a request waits for a newer listing when it has an older one. pip gives up after 15 s."""
_QUIET_SECONDS = 3.0
"""How long a request waits for a whole file before it follows the download. Only until then can it be told a reason."""

type Fill = Callable[[Path], Awaitable[None]]
"""Writes and verifies a file, or raises ``ProxyError``."""
type Receive = Callable[[Download], Awaitable[None]]
"""Receives and verifies a download, or raises ``ProxyError``."""


class DependencyCache:
    """Files by key. Concurrent requests share one download, which goes on if they give up."""

    def __init__(self, directory: Path, host: Host) -> None:
        self._directory, self._partial = directory, directory / "partial"
        self._host = host
        self._downloads: dict[str, Download] = {}
        self._has_grown = True
        self._checked: dict[str, float] = {}
        remove_tree(self._partial, ignore_errors=True)

    def path(self, key: str) -> Path:
        return self._directory / hashlib.sha256(key.encode()).hexdigest()

    async def keep_within(self, limit: int) -> None:
        """Delete the least recently used files beyond ``limit`` bytes, until cancelled."""
        clock = self._host.clock
        is_due, self._has_grown = self._has_grown, False
        async for attempt in every(
            IN_USE_SECONDS,
            "dependency cache trim",
            clock,
            self._host.logger,
            complaint="the dependency cache was not trimmed",
        ):
            with attempt:
                if is_due:
                    await asyncio.to_thread(trim_dependencies, self._directory.resolve(), clock.now(), limit=limit)
            is_due = self._has_grown or attempt.has_failed
            self._has_grown = False

    async def immutable(self, key: str, fill: Fill) -> Path:
        """Return a file that is downloaded once and never changes."""
        mark_used(self.path(key))
        if not self.path(key).exists():
            await self._download(key, fill)
        return self.path(key)

    async def streamed(self, key: str, receive: Receive) -> Path | Download:
        """Like ``immutable``, but a download that takes long is returned while it is under way."""
        mark_used(self.path(key))
        if self.path(key).exists():
            return self.path(key)
        download = self._join(key, receive)
        with contextlib.suppress(TimeoutError):
            async with timeout(self._host.clock, _QUIET_SECONDS):
                return await download.finished()
        await download.begun()
        return download

    async def listing(self, key: str, read: Callable[[], Awaitable[bytes]]) -> bytes:
        """Return a document that is read again after ``FRESH_SECONDS``. If the upstream fails, the old one stays."""

        async def fill(file: Path) -> None:
            await asyncio.to_thread(file.write_bytes, await read())

        clock, path = self._host.clock, self.path(key)
        mark_used(path)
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
        await self._join(key, lambda download: fill(download.partial)).finished()

    def _join(self, key: str, receive: Receive) -> Download:
        if key not in self._downloads:
            self._downloads[key] = Download(self._partial / self.path(key).name, self.path(key))
            self._host.spawn(self._run(key, receive), name="download of a dependency")
        return self._downloads[key]

    async def _run(self, key: str, receive: Receive) -> None:
        download = self._downloads[key]
        problem: Exception | None = ProxyError("the registry is stopping")
        try:
            self._partial.mkdir(parents=True, exist_ok=True)
            await receive(download)
            await asyncio.to_thread(self._publish, download.partial)
            problem = None
        except Exception as error:  # noqa: BLE001 - raised in the requests that wait for it
            problem = error
            if isinstance(error, ChecksumError):
                self._host.logger.warning("%s is not cached: %s", key, error)
        finally:
            del self._downloads[key]
            self._has_grown = True
            download.end(problem)
            with contextlib.suppress(OSError):
                download.partial.unlink()

    def _publish(self, partial: Path) -> None:
        with partial.open("rb") as file:
            os.fsync(file.fileno())
        partial.replace(self._directory / partial.name)
        fsync_dir(self._directory)
