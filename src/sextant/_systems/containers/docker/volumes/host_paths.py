"""Keeps symbolic links from redirecting a mount of a path of the machine. These functions block.

A container can put a link into any folder that it writes. So a source is resolved and checked once for each start.
The result is then opened without following any link, and that descriptor is mounted.
"""

import contextlib
import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from sextant._systems.containers.docker.errors import DockerError, ForbiddenError
from sextant._systems.kubernetes.node.volumes.subpath import SubPathError, open_beneath


class WritableFolder(NamedTuple):
    """A resolved ``path`` that a container has been able to write ``since`` a time in nanoseconds."""

    path: Path
    container: str
    since: int


def resolve_within(source: Path, within: Path) -> str:
    resolved = Path(os.path.realpath(source))
    if not resolved.is_relative_to(within):
        raise ForbiddenError(f"the mount source {source} leads out of {within}, to {resolved}")
    return str(resolved)


def resolve(source: Path, earlier: str, writable: Sequence[WritableFolder]) -> str:
    """Return a path without links, unless a container may have led it away from ``earlier`` or out of its own mount."""
    resolved = Path(os.path.realpath(source))
    if str(resolved) == earlier:
        return earlier
    for link in _links_on_the_way(source):
        writers = [folder for folder in writable if folder.path in link.parents]
        if earlier and (writers or Path(earlier).is_relative_to(link)):
            raise DockerError(
                f"the mount source {source} no longer leads to {earlier}, and a container may have changed "
                f"the link {link}: check that link, and create the container again"
            )
        for folder in writers:
            if link.lstat().st_ctime_ns >= folder.since and not resolved.is_relative_to(folder.path):
                raise ForbiddenError(
                    f"the container {folder.container} may have made the link {link}: "
                    f"if {source} is meant to lead to {resolved}, mount that path"
                )
    return str(resolved)


def _links_on_the_way(source: Path) -> set[Path]:
    links = set()
    pending = [source]
    while pending:
        path = pending.pop()
        for part in filter(Path.is_symlink, (path, *path.parents)):
            link = part.parent.resolve() / part.name
            if link not in links:
                links.add(link)
                pending.append(link.parent / link.readlink())
    return links


@contextlib.contextmanager
def opened(source: Path, *, creates: bool = False) -> Iterator[Path]:
    """Give a path that keeps leading to what is at a resolved ``source`` now, or to a new directory there."""
    descriptor = None
    with contextlib.ExitStack() as stack:
        for name in source.parts:
            try:
                if creates:
                    with contextlib.suppress(FileExistsError):
                        os.mkdir(name, 0o755, dir_fd=descriptor)
                descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=descriptor)
            except OSError as error:
                raise DockerError(f"error while creating mount source path '{source}': {error.strerror}") from error
            stack.callback(os.close, descriptor)
            if stat.S_ISLNK(os.fstat(descriptor).st_mode):
                raise DockerError(f"the mount source {source} has changed: {name} has become a symbolic link")
        yield Path(f"/proc/self/fd/{descriptor}")


def make_missing(source: Path, within: Path | None) -> None:
    """Create a directory at a resolved path if nothing is there. In a project, it belongs to its parent's owner."""
    if os.path.lexists(source):
        return
    if within is None or within == source:
        with opened(source, creates=True):
            return
    try:
        os.close(open_beneath(within, str(source.relative_to(within)), inherits_owner=True))
    except (SubPathError, OSError) as error:
        raise DockerError(f"error while creating mount source path '{source}': {error}") from error
