"""File change detection by comparing snapshots of a folder's file metadata.

Inotify only says where to look: it misses edits on the shared folders of Lima, WSL 2 and other virtual machines.
"""

import contextlib
import fnmatch
import os
import re
import stat
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from sextant._shared.images.building.dockerignore import DockerIgnore

type Snapshot = Mapping[Path, tuple[int, ...]]
"""For each file, its modification time, size, inode and mode."""
EMPTY_FOLDER: tuple[int, ...] = (0, 0, 0, stat.S_IFDIR)
"""What a whole snapshot has for such a folder."""

SET_ASIDE_FOLDER = ".sextant-set-aside"
"""In a source folder: the archives of files that containers have written. They are no sources."""
CONFLICT_SUFFIX = ".from-container"
"""Ends the name of a container's file that could not have its own name in the folder."""

_TOOL_FOLDERS = (".git", ".hg", ".idea", ".vscode", ".tox", ".nox", ".venv", "node_modules", "__pycache__", ".*_cache")
_BUNDLER_FOLDERS = (".next", ".nuxt", ".svelte-kit", ".angular", ".turbo", ".parcel-cache", ".pnpm-store", ".gradle")
_EDITOR_FILES = ("*~", ".*.sw?", ".#*", "#*#", "4913", "*___jb_???___", ".DS_Store")
_UNWATCHED_NAMES = (SET_ASIDE_FOLDER, *_TOOL_FOLDERS, *_BUNDLER_FOLDERS, *_EDITOR_FILES)
_UNWATCHED = re.compile("|".join(map(fnmatch.translate, _UNWATCHED_NAMES)))
_UNSYNCED = re.compile("|".join(map(fnmatch.translate, (SET_ASIDE_FOLDER, ".git", ".idea", *_EDITOR_FILES))))
"""The names that Compose's ``watch`` leaves out."""
_VIRTUALENV_FILE = "pyvenv.cfg"
_UNREADABLE = (FileNotFoundError, NotADirectoryError, PermissionError)
"""What is deleted during a scan, or belongs to another user, is not a source file."""


class Places(NamedTuple):
    """Where to look for files: ``folders`` with the rules of what to leave out, and single ``files``."""

    folders: list[tuple[Path, DockerIgnore]]
    files: list[Path]

    def snapshot(self) -> Snapshot:
        files: dict[Path, tuple[int, ...]] = {}
        for folder, ignore in self.folders:
            files |= take_snapshot(folder, ignore)
        return {**files, **snapshot_of_files(self.files)}


def take_snapshot(directory: Path, ignore: DockerIgnore | None = None) -> Snapshot:
    """Return the files below ``directory``, without virtual environments, tools' files and what ``ignore`` excludes."""
    return _Scanner(directory, [ignore] if ignore else []).scan(directory)


def take_whole_snapshot(directory: Path, ignores: Sequence[DockerIgnore]) -> Snapshot:
    """Return what Compose syncs of a folder, which includes empty folders and those of tools."""
    return _Scanner(directory, ignores, is_whole=True).scan(directory)


def is_unwatched(name: str) -> bool:
    """Whether ``take_snapshot`` leaves out all files and folders of this name."""
    return _UNWATCHED.match(name) is not None


class _Scanner:
    """Finds the files of the tree ``root``."""

    def __init__(
        self,
        root: Path,
        ignores: Sequence[DockerIgnore],
        list_folder: Callable[[Path], list[str]] = os.listdir,
        *,
        is_whole: bool = False,
    ) -> None:
        self._root = root
        self._ignores = ignores
        self._list_folder = list_folder
        self._is_whole = is_whole
        self._unwatched = _UNSYNCED if is_whole else _UNWATCHED

    def scan(self, start: Path) -> dict[Path, tuple[int, ...]]:
        """Return the files at and below ``start``, which is the root or an entry of a folder that counts."""
        files: dict[Path, tuple[int, ...]] = {}
        pending = [start] if start == self._root else self._visit(start.parent, [start.name], files)
        while pending:
            with contextlib.suppress(*_UNREADABLE):
                folder = pending.pop()
                names = self._list_folder(folder)
                if self._is_whole and not names and folder != self._root and not self._excluding(folder):
                    files[folder] = EMPTY_FOLDER
                if self.counts(folder, names):
                    pending += self._visit(folder, names, files)
        return files

    def counts(self, folder: Path, names: Container[str]) -> bool:
        """Whether a folder with these entries is searched."""
        return _VIRTUALENV_FILE not in names or folder == self._root or self._is_whole

    def _visit(self, folder: Path, names: list[str], files: dict[Path, tuple[int, ...]]) -> list[Path]:
        """Add the files among a folder's entries to ``files``, and return the subfolders that are to be searched."""
        subfolders = []
        for path in (folder / name for name in names if not self._unwatched.match(name)):
            try:
                status = path.lstat()
            except _UNREADABLE:
                continue
            excluding = self._excluding(path)
            if not stat.S_ISDIR(status.st_mode):
                if not excluding and (stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode)):
                    files[path] = _fingerprint(status)
            elif all(ignore.may_include_below(path) for ignore in excluding):
                subfolders.append(path)
        return subfolders

    def _excluding(self, path: Path) -> list[DockerIgnore]:
        return [ignore for ignore in self._ignores if ignore.excludes(path)]


class FileTree:
    """The ``files`` that ``take_snapshot`` finds, which can be brought up to date path by path.

    ``watch`` gets each folder before that is listed, so no change falls between the two.
    """

    def __init__(self, root: Path, ignore: DockerIgnore, watch: Callable[[Path], None]) -> None:
        self._root = root
        self._watch = watch
        self._entries: dict[Path, set[str]] = {}
        self._scanner = _Scanner(root, [ignore], self._list_folder)
        self.files = self._scanner.scan(root)

    def has_folder(self, path: Path) -> bool:
        return path in self._entries

    def refresh(self, paths: Iterable[Path]) -> set[Path]:
        """Look again at the ``paths`` and all below them, and return the files that have changed."""
        starts = {path.parent if path.name == _VIRTUALENV_FILE else path for path in paths}
        changed = set()
        for start in starts:
            above = (folder for folder in start.parents if folder in starts and folder in self._entries)
            if self._is_searched(start) and (start == self._root or not any(above)):
                changed |= self._replace(start)
        return changed

    def _is_searched(self, path: Path) -> bool:
        siblings = self._entries.get(path.parent)
        return path == self._root or (siblings is not None and self._scanner.counts(path.parent, siblings))

    def _replace(self, start: Path) -> set[Path]:
        before = self._forget(start)
        after = self._scanner.scan(start)
        self.files |= after
        if start != self._root and (after or start in self._entries):
            self._entries[start.parent].add(start.name)
        return changed_files(before, after)

    def _forget(self, start: Path) -> Snapshot:
        """Remove what is at and below ``start``, and return its files."""
        files = {}
        pending = [start]
        for path in pending:
            if state := self.files.pop(path, None):
                files[path] = state
            pending += [path / name for name in self._entries.pop(path, ())]
        return files

    def _list_folder(self, folder: Path) -> list[str]:
        self._watch(folder)
        names = os.listdir(folder)  # noqa: PTH208 - names are matched before paths are made
        self._entries[folder] = set(names)
        return names


def snapshot_of_files(paths: list[Path]) -> Snapshot:
    """Take a snapshot of the given files and folders, without applying ``.dockerignore``."""
    files: dict[Path, tuple[int, ...]] = {}
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            files |= take_snapshot(path) if path.is_dir() else {path: _fingerprint(path.stat())}
    return files


def changed_files(before: Snapshot, after: Snapshot) -> set[Path]:
    """Return the files that were added, changed or deleted."""
    return {path for path, _ in before.items() ^ after.items()}


def by_name(files: Iterable[Path]) -> dict[str, list[Path]]:
    """Group files by their names without a folder."""
    groups: dict[str, list[Path]] = {}
    for file in files:
        groups.setdefault(file.name, []).append(file)
    return groups


def _fingerprint(status: os.stat_result) -> tuple[int, ...]:
    return status.st_mtime_ns, status.st_size, status.st_ino, status.st_mode
