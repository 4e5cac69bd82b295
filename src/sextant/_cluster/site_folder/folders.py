"""Watching the site's folders, and passing their problems on to ``sextant status``.

Upstream counterpart: k3s's deploy controller and image preloading.
"""

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Final

from sextant._cluster.layout import Layout
from sextant._cluster.site_folder.held import hold_marker
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files.atomic import write_if_changed

MANIFESTS: Final = "manifests"
IMAGES: Final = "images"
LOOK_SECONDS: Final = 2.0
RESYNC_SECONDS: Final = 10.0
_SHOWN_PROBLEMS: Final = 10
_MAX_DEPTH: Final = 64

Stamp = tuple[int, int, int]
type Listing = dict[str, Stamp | None]
"""A folder's files by their relative paths. The stamp changes with the file; it is None if that cannot be read."""
type Sync = Callable[[Listing], Awaitable[list[str]]]
"""Brings the cluster in line with a folder once, and returns the problems."""

logger = logging.getLogger("sextant.site")


def list_folder(folder: Path) -> Listing:
    """List the files below a folder, through links, without hidden ones.

    Directories that are unreadable or nested too deeply count as unreadable files.
    """
    return dict(_walk(folder, "", frozenset()))


def _list_if_present(folder: Path) -> Listing | None:
    return list_folder(folder) if os.path.lexists(folder) else None


def _walk(path: Path, name: str, above: frozenset[Path]) -> Iterator[tuple[str, Stamp | None]]:
    try:
        status = path.stat()
        if not path.is_dir():
            yield name, (status.st_size, status.st_mtime_ns, status.st_ctime_ns) if name and path.is_file() else None
            return
        children = sorted(child.name for child in path.iterdir() if not child.name.startswith("."))
    except OSError:
        yield name, None
        return
    if len(above) > _MAX_DEPTH:
        yield name, None
    elif (real := path.resolve()) not in above:
        for child in children:
            yield from _walk(path / child, f"{name}/{child}" if name else child, above | {real})


def printable(name: str) -> str:
    """Return a file's name as text that JSON can hold, whatever its bytes."""
    return os.fsencode(name).decode(errors="backslashreplace")


async def follow_folder(layout: Layout, name: str, create: Callable[[], Sync], clock: Clock) -> None:
    """Sync a folder when it has changed, and regularly, until cancelled. While it is absent, nothing is done.

    A folder is synced only when two looks in a row find the same, so not while files are being copied into it.
    """
    folder, sync = layout.root / name, None
    seen = synced = None
    due = 0.0
    async for attempt in every(LOOK_SECONDS, "site folder sync", clock, logger, first_after=0):
        with attempt:
            listing = await asyncio.to_thread(_list_if_present, folder)
            if listing is None:
                _report(layout, name, [])
            elif (marker := hold_marker(layout, name)).exists():
                _report(layout, name, [f"{name}/ is ignored, as it was before the upgrade: delete {marker} to use it"])
            elif listing == seen and (listing != synced or clock.monotonic() >= due):
                try:
                    sync = sync or create()
                    problems = await sync(listing)
                except Exception as error:
                    if not isinstance(error, SextantError | OSError):
                        logger.exception("%s was not synced", folder)
                    problems = [f"{name}/ was not synced: {one_sentence(error)}"]
                if any(stamp is None and path.count("/") >= _MAX_DEPTH for path, stamp in listing.items()):
                    problems = [f"{name}/ has folders nested over {_MAX_DEPTH} deep, which are not read", *problems]
                _report(layout, name, problems)
                synced, due = listing, clock.monotonic() + RESYNC_SECONDS
            seen = listing


def _problem_file(layout: Layout, name: str) -> Path:
    return layout.run / f"{name}-problems"


def _report(layout: Layout, name: str, problems: list[str]) -> None:
    """Log the new problems of a folder, and save all of them for ``status``."""
    file, lines = _problem_file(layout, name), [" ".join(printable(problem).split()) for problem in problems]
    try:
        known = set(_saved_problems(layout, name))
        for line in lines:
            if line not in known:
                logger.warning("%s", line)
        if lines:
            write_if_changed(file, "\n".join(lines).encode())
        elif known:
            file.unlink()
    except OSError as error:
        logger.warning("the problems of %s/ were not saved: %s", name, error)


def _saved_problems(layout: Layout, name: str) -> list[str]:
    try:
        return _problem_file(layout, name).read_bytes().decode(errors="replace").splitlines()
    except FileNotFoundError:
        return []


def site_problems(layout: Layout, *, has_control_plane: bool, has_node: bool) -> list[str]:
    """Return what of the site's folders is not in effect, and why."""
    problems = []
    for name, is_followed, owner in ((MANIFESTS, has_control_plane, "control plane"), (IMAGES, has_node, "node")):
        if is_followed:
            lines = _saved_problems(layout, name)
            problems += lines[:_SHOWN_PROBLEMS]
            if more := lines[_SHOWN_PROBLEMS:]:
                problems.append(f"{name}/ has {len(more)} more problems: see {_problem_file(layout, name)}")
        elif any(list_folder(layout.root / name).values()):
            problems.append(f"{name}/ is ignored: this machine runs no {owner}")
    return problems
