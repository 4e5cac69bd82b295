"""Cleaning up after a build whose parent process was killed: its tools, containers, mounts and work directories."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Collection
from pathlib import Path

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.programs import find_program
from sextant._shared.images.building.steps import Progress, run_step

WORK_PREFIX = "work-"
"""Each build has a directory with this prefix in the cache. One that exists while no build runs is left over."""
_STOP_SECONDS = 5.0
_POLL_SECONDS = 0.1


def buildah_command(cache_root: Path) -> list[str]:
    """Return the command that runs buildah on the storage inside the build cache."""
    storage = cache_root / "buildah/storage"
    driver = _driver_to_name(storage)
    options = [f"--storage-driver={driver}"] if driver else []
    return [find_program("buildah"), f"--root={storage}", f"--runroot={cache_root}/buildah/run", *options]


def _driver_to_name(storage: Path) -> str:
    """Return the driver of a storage if buildah might guess another, which would see none of its images; else "".

    In a vfs storage, newer buildah insists on overlay, whose directory remains from the attempt that failed.
    Without root, older buildah opens an overlay storage with vfs, and leaves that driver's directories in it.
    """
    drivers = storage_drivers(storage)
    if drivers == {"vfs"}:
        return "vfs"
    if os.geteuid() == 0 or "STORAGE_DRIVER" in os.environ:
        return ""
    return "overlay" if drivers == {"overlay"} or (storage / "overlay-images/images.json").exists() else ""


def storage_has_image(storage: Path, image_id: str) -> bool:
    """Whether the driver that ``buildah_command`` names has an image; if it names none, whether any driver has."""
    return any(storage.glob(f"{_driver_to_name(storage) or '*'}-images/{image_id}"))


def storage_drivers(storage: Path) -> set[str]:
    """Return the drivers that buildah has used in a storage."""
    return {images.name.removesuffix("-images") for images in storage.glob("*-images")}


async def remove_leftovers(cache_root: Path, clock: Clock, progress: Progress) -> None:
    """Stop and delete what killed builds left in the build cache. The caller holds the cache's lock alone."""
    for unfinished in await asyncio.to_thread(lambda: list(cache_root.glob("content/ingest/sha256-*"))):
        await asyncio.to_thread(unfinished.unlink)
    directories = await asyncio.to_thread(lambda: list(cache_root.glob(f"{WORK_PREFIX}*")))
    if not directories:
        return
    progress("cleaning up after a build that was killed")
    await stop_build_processes(cache_root, clock)
    if (cache_root / "buildah").exists() and find_program("buildah"):
        await run_step("removing buildah's containers", [*buildah_command(cache_root), "rm", "--all"])
    for directory in directories:
        await asyncio.to_thread(remove_tree, directory)


async def stop_build_processes(cache_root: Path, clock: Clock) -> None:
    """Stop the tools and containers of builds in this cache. The caller holds the cache's lock alone."""
    for number in (signal.SIGTERM, signal.SIGKILL):  # on SIGTERM, buildah removes its container's runtime state
        deadline, pids = clock.monotonic() + _STOP_SECONDS, await asyncio.to_thread(_build_processes, cache_root)
        _signal(pids, number)
        while pids and clock.monotonic() < deadline:
            await clock.sleep(_POLL_SECONDS)
            pids = await asyncio.to_thread(_build_processes, cache_root)


def _signal(pids: Collection[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def _build_processes(cache_root: Path) -> set[int]:
    """Return the processes of builds in this cache.

    A tool has its ``TMPDIR`` in the cache. A process of a ``RUN`` instruction has the Dockerfile's environment instead,
    but its root file system is in the cache, and buildah mounts a file of the cache into it.
    """
    variable = os.fsencode(f"\0TMPDIR={cache_root}/")
    patterns = ("buildah/tmp/*/buildah*", "buildah/tmp/buildah*")  # the second is for builds of earlier releases
    mounted = [file for pattern in patterns for file in cache_root.glob(f"{pattern}/run/.containerenv")]
    pids = set()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended, belongs to another user, or is in no container
            is_tool = variable in b"\0" + (process / "environ").read_bytes()
            marker = process / "root/run/.containerenv"
            if is_tool or _is_rooted_in(process, cache_root / "buildah/storage") or any(map(marker.samefile, mounted)):
                pids.add(int(process.name))
    return pids


def _is_rooted_in(process: Path, storage: Path) -> bool:
    """Whether the process's root is an overlay whose writable layer is in ``storage``."""
    option = b"upperdir=" + os.fsencode(storage).replace(b" ", rb"\040") + b"/"
    mounts = (process / "mountinfo").read_bytes().split(b"\n")
    return any(line.split(b" ")[4] == b"/" and option in line for line in mounts if line)
