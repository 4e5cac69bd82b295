"""Trimming the dependency cache, and the time of last use by which it and the build cache are trimmed."""

import contextlib
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

IN_USE_SECONDS = 60.0
"""What was used more recently stays, since a build or a download may still need it."""
_DEPENDENCY = re.compile(r"[0-9a-f]{64}")  # the SHA-256 of its key
_BLOCK = 4096


def trim_dependencies(directory: Path, now: float, *, limit: int = sys.maxsize, to_free: int = 0) -> int:
    """Delete files until at most ``limit`` bytes remain and ``to_free`` are freed. Return the bytes freed."""
    if not directory.is_dir():
        return 0
    # The supervisor calls this on a directory that the confined registry may replace with a link.
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        files = sorted(_dependencies(descriptor))
        wanted = max(sum(size for _, size, _ in files) - limit, to_free)
        freed = 0
        for used, size, name in files:
            if freed < wanted and abs(now - used) >= IN_USE_SECONDS:
                os.unlink(name, dir_fd=descriptor)
                freed += size
        return freed
    finally:
        os.close(descriptor)


def _dependencies(directory: int) -> Iterator[tuple[float, int, str]]:
    """Yield each cached file's time of last use, size and name."""
    for name in filter(_DEPENDENCY.fullmatch, os.listdir(directory)):
        status = os.lstat(name, dir_fd=directory)
        yield status.st_mtime, max(status.st_size, _BLOCK), name


def mark_used(path: Path) -> None:
    with contextlib.suppress(OSError):  # it may be absent, and a read-only cache still serves
        os.utime(path)
