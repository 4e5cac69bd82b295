"""The bound of the build cache. Its parts refer to each other, and some are buildah's, so it goes as a whole."""

import asyncio
import fcntl
import os
import shutil
import sys
from pathlib import Path

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files.trees import remove_tree, tree_usage
from sextant._shared.foundation.programs import find_program
from sextant._shared.images.building.leftovers import WORK_PREFIX
from sextant._shared.images.building.steps import Progress, run_step
from sextant._shared.images.cache_limits import IN_USE_SECONDS

LIMIT_VARIABLE = "SEXTANT_BUILD_CACHE_GIB"
_MEASURE_SECONDS = 3600.0
_LEAST_BUILD_LIMIT = 10 << 30
_REMOVE = (
    "import pathlib, sys, sextant._shared.foundation.files.trees as trees; trees.remove_tree(pathlib.Path(sys.argv[1]))"
)


async def remove_build_cache(root: Path) -> None:
    """Delete the build cache, which the caller has locked."""
    if (root / "buildah").exists() and os.geteuid() != 0:  # its files belong to the user's subordinate ids
        command = [find_program("buildah"), "unshare", sys.executable, "-P", "-c", _REMOVE, str(root)]
        await run_step("deleting buildah's layers", command)
    else:
        await asyncio.to_thread(remove_tree, root)


async def bound_build_cache(root: Path, now: float, progress: Progress) -> None:
    """Delete the build cache, which the caller has locked, if it is too large. It is measured at most hourly."""
    limit = _build_limit(root.parent)
    stamp = root / "measured"
    if not limit or not _is_idle(root, now) or _age(stamp, now) < _MEASURE_SECONDS:
        return
    size, _ = await asyncio.to_thread(tree_usage, root)
    if size > limit:
        progress(f"emptying the build cache: its {size / (1 << 30):.1f} GiB exceed the limit (${LIMIT_VARIABLE})")
        await remove_build_cache(root)
    else:
        stamp.touch()


async def free_build_cache(root: Path, now: float) -> bool:
    """Delete the build cache unless a build uses it, or a killed one may still. Return whether it was deleted."""
    if not _is_idle(root, now):
        return False
    with (root.parent / "lock").open("ab") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        await remove_build_cache(root)
    return True


def _is_idle(root: Path, now: float) -> bool:
    return root.is_dir() and _age(root.parent / "lock", now) >= IN_USE_SECONDS and not any(root.glob(f"{WORK_PREFIX}*"))


def _age(path: Path, now: float) -> float:
    return abs(now - path.stat().st_mtime) if path.exists() else float("inf")


def _build_limit(directory: Path) -> int:
    text = os.environ.get(LIMIT_VARIABLE, "").strip()
    if not text:
        return max(shutil.disk_usage(directory).total // 10, _LEAST_BUILD_LIMIT)
    if not text.isdecimal():
        raise ConfigError(f"{LIMIT_VARIABLE} is {text!r}: give a whole number, or 0 for no limit")
    return int(text) << 30
