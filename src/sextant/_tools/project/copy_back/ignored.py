"""Gives the next container the copied files that ``.dockerignore`` keeps out of builds, such as a database.

A list in the folder tells them from the ignored files that no container has written. They become a layer of their own,
and only of images that stay on this machine.
"""

import hashlib
import os
from collections.abc import Iterable
from pathlib import Path, PurePosixPath

from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.layers import Entry, Tree
from sextant._tools.project.copy_back.archives import hide_from_git
from sextant._tools.project.copy_back.folder import Folder
from sextant._tools.project.copy_back.names import is_plain, is_protected, is_relative
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.watching import SET_ASIDE_FOLDER, Snapshot, snapshot_of_files

_LIST = f"{SET_ASIDE_FOLDER}/v1-ignored.txt"


def remember_ignored(folder: Folder, copied: Iterable[str]) -> None:
    """Add those of the ``copied`` files to the list that builds ignore."""
    rules = DockerIgnore.load(folder.path)
    if not (names := {os.fsencode(name) for name in copied if rules.excludes(folder.path / name)}):
        return
    before = _read_list(folder.path)
    listed = set((before or b"").splitlines())
    if not names <= listed:
        hide_from_git(folder)
        replaces = "" if before is None else hashlib.sha256(before).hexdigest()
        folder.write(_LIST, b"\n".join(sorted(listed | names)) + b"\n", 0o600, {}, replaces)


def ignored_snapshot(directory: Path) -> Snapshot:
    """Return the listed files that are still ignored, and are regular files with no link in their path."""
    if not (text := _read_list(directory)):
        return {}
    rules = DockerIgnore.load(directory)
    root = directory.resolve()
    names = [name for name in map(os.fsdecode, text.splitlines()) if is_relative(name) and is_plain(name)]
    files = [directory / name for name in names if not is_protected(name) and (root / name).resolve() == root / name]
    return snapshot_of_files([file for file in files if rules.excludes(file) and file.is_file()])


def ignored_layer(directory: Path, files: Iterable[Path], sources_path: str, owner: int) -> Tree:
    """Return the layer that puts a folder's ``files`` into an image's copy of that folder."""
    boundary = Boundary.of(directory)
    tree = Tree()
    for file in files:
        path = PurePosixPath(sources_path, file.relative_to(directory))
        tree |= {str(parent): Entry(owner=owner) for parent in path.parents[:-1]}
        tree[str(path)] = Entry(file, file.stat().st_mode & 0o666, owner=owner, opener=boundary.open)
    return tree


def _read_list(directory: Path) -> bytes | None:
    try:
        return Boundary.of(directory).read(directory / _LIST)
    except FileNotFoundError:
        return None
