"""Copies parts of a build context, without what its ignore file hides.

A container with a bind mount can replace any file or folder with a link at any time. So each name is opened relative
to its open parent, and a link is copied as a link or ends the copy, but is never followed.
"""

import contextlib
import os
import posixpath
import re
import shutil
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.leftovers import WORK_PREFIX
from sextant._shared.images.building.steps import BuildError


def copy_sources(context: Path, sources: Iterable[str], destination: Path, ignore: DockerIgnore) -> None:
    """Copy what a Dockerfile's ``sources`` name. If one leads through a link, the whole context is copied."""
    paths = {context / path for source in sources for path in paths_matching(context, source)}
    if any(path.resolve() != path for path in paths):
        paths = {context}
    destination.mkdir()
    for path in paths:
        if paths.isdisjoint(path.parents):
            copy_visible(path, destination / path.relative_to(context), ignore)
    folders_above = {folder for path in paths for folder in path.relative_to(context).parents[:-1]}
    for folder in sorted(folders_above, reverse=True):  # COPY --parents puts them into the image
        status = (context / folder).lstat()
        if stat.S_ISDIR(status.st_mode) and (destination / folder).resolve() == destination.resolve() / folder:
            with contextlib.suppress(FileNotFoundError):  # it is ignored
                (destination / folder).chmod(stat.S_IMODE(status.st_mode))
    destination.chmod(0o755)  # as in BuildKit, so that any user can read a mount of it


def paths_matching(context: Path, source: str) -> list[str]:
    """Return the paths of the context that a source names; in doubt, the whole context."""
    if re.search(r"""[$\\"']|\*\*""", source) or not from_root(source):
        return ["."]
    matches = sorted(context.glob(from_root(source).replace("[^", "[!")))
    if not all(path.resolve().is_relative_to(context) for path in matches):
        return ["."]
    return [str(path.relative_to(context)) for path in matches]


def from_root(path: str) -> str:
    """Return a source's path from the root of its context or stage; "" for the root."""
    return posixpath.normpath(f"/{path}").lstrip("/")


def copy_visible(source: Path, destination: Path, ignore: DockerIgnore, *, may_be_link: bool = False) -> None:
    """Copy the file or folder at the resolved path ``source``, with its modes and times."""
    destination.parent.mkdir(parents=True, exist_ok=True)
    try:
        with contextlib.ExitStack() as stack:
            parent = None
            for name in source.parent.parts:
                parent = stack.enter_context(_opened(name, os.O_PATH | os.O_DIRECTORY, parent))
            _copy(source, parent, destination, ignore)
    except (PermissionError, NotADirectoryError, FileNotFoundError, RecursionError) as error:
        raise BuildError(f"{source} cannot be copied for the build: {error}") from error
    if destination.is_symlink() and not may_be_link:
        raise BuildError(f"{source} was replaced with a link during the build")


@contextlib.contextmanager
def _opened(name: str, flags: int, parent: int | None) -> Iterator[int]:
    descriptor = os.open(name, flags | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _copy(source: Path, parent: int | None, destination: Path, ignore: DockerIgnore) -> None:
    if source.name.startswith(WORK_PREFIX) and destination.resolve().is_relative_to(source):
        return  # the build cache lies in the context
    is_hidden = ignore.excludes(source)
    if is_hidden and not ignore.may_include_below(source):
        return
    with _opened(source.name or "/", os.O_PATH, parent) as descriptor:
        mode, handle = os.fstat(descriptor).st_mode, Path(f"/proc/self/fd/{descriptor}")
        if stat.S_ISDIR(mode) and (not is_hidden or os.access(handle, os.R_OK | os.X_OK)):
            destination.mkdir(exist_ok=True)
            for child in handle.iterdir():
                with contextlib.suppress(FileNotFoundError):  # deleted meanwhile
                    _copy(source / child.name, descriptor, destination / child.name, ignore)
            if is_hidden and not any(destination.iterdir()):
                destination.rmdir()
            else:
                shutil.copystat(handle, destination)
        elif stat.S_ISLNK(mode) and not is_hidden:
            destination.symlink_to(os.readlink("", dir_fd=descriptor))
        elif stat.S_ISREG(mode) and not is_hidden:
            shutil.copy2(handle, destination)
