"""Rotating container logs: the file is renamed, the runtime opens a new one, old files are compressed and then deleted.

The newest rotated file stays uncompressed: a reader may be in the middle of it. Upstream: kubelet's container log
manager.
"""

import asyncio
import gzip
import shutil
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from pathlib import Path

from sextant._shared.cri.logs.files import rotated_files
from sextant._shared.foundation.clock import Clock
from sextant._systems.kubernetes.node.cri import CRIError

MAX_BYTES = 10 * 1024 * 1024
MAX_FILES = 5


class LogRotator:
    """Keeps every log within ``max_files`` files of about ``max_bytes``."""

    def __init__(self, clock: Clock, max_bytes: int = MAX_BYTES, max_files: int = MAX_FILES) -> None:
        self._clock = clock
        self._max_bytes = max_bytes
        self._max_files = max_files

    def is_due(self, path: Path) -> bool:
        """Whether ``rotate`` has anything to do, or an error to raise."""
        try:
            return path.stat().st_size >= self._max_bytes
        except OSError:
            return True

    async def rotate(self, path: Path, reopen: Callable[[], Awaitable[None]]) -> bool:
        """Rotate the log at ``path`` if it is too large, and return whether it was rotated.

        ``reopen`` makes the runtime reopen the log. It is also called if the file is missing, because it was deleted or
        a rotation was cut short: the runtime would go on writing to a file that nothing limits.

        Raises:
            CRIError: reopening failed, and the rename was undone.

        """
        size = await asyncio.to_thread(_size, path)
        if size is None:
            await asyncio.to_thread(path.parent.mkdir, parents=True, exist_ok=True, mode=0o755)
            await reopen()
        if size is None or size < self._max_bytes:
            return False
        await asyncio.to_thread(self._tidy, path)
        stamp = datetime.fromtimestamp(self._clock.now(), UTC).strftime("%Y%m%d-%H%M%S.%f")
        aside = path.with_name(f"{path.name}.{stamp}")
        path.rename(aside)  # noqa: ASYNC240 - one call; in a thread a reader could come in between
        try:
            await reopen()
        except CRIError:
            await asyncio.to_thread(_put_back, aside, path)
            raise
        return True

    def _tidy(self, path: Path) -> None:
        """Prepare for a log rotation: delete the oldest rotated files and compress the others."""
        for leftover in path.parent.glob(f"{path.name}.*.tmp"):
            leftover.unlink()
        files = rotated_files(path)
        keep = self._max_files - 2
        for old in files[: max(0, len(files) - keep)]:
            old.unlink()
        for old in files[max(0, len(files) - keep) :]:
            if old.suffix != ".gz":
                _compress(old)


def _size(path: Path) -> int | None:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return None


def _put_back(aside: Path, path: Path) -> None:
    if not path.exists():
        aside.rename(path)


def _compress(path: Path) -> None:
    """Compress a rotated log through a temporary file, so that a crash leaves one complete copy."""
    target = path.with_name(f"{path.name}.gz")
    temporary = path.with_name(f"{path.name}.tmp")
    with path.open("rb") as source, gzip.open(temporary, "wb", compresslevel=6) as packed:
        shutil.copyfileobj(source, packed)
    temporary.chmod(path.stat().st_mode & 0o777)
    temporary.rename(target)
    path.unlink()
