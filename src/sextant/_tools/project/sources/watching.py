"""File change detection by comparing snapshots of a folder's file metadata.

Inotify only says when to compare: it misses edits on the shared folders of Lima, WSL 2 and other virtual machines.
"""

import contextlib
import fnmatch
import os
import re
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path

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


def take_snapshot(directory: Path, ignore: DockerIgnore | None = None) -> Snapshot:
    """Return the files below ``directory``, without virtual environments, tools' files and what ``ignore`` excludes."""
    return _scan(directory, [ignore] if ignore else [], is_whole=False)


def take_whole_snapshot(directory: Path, ignores: Sequence[DockerIgnore]) -> Snapshot:
    """Return what Compose syncs of a folder, which includes empty folders and those of tools."""
    return _scan(directory, ignores, is_whole=True)


def _scan(directory: Path, ignores: Sequence[DockerIgnore], *, is_whole: bool) -> Snapshot:
    unwatched = _UNSYNCED if is_whole else _UNWATCHED
    files = {}
    pending = [directory]
    while pending:
        # What is deleted meanwhile, or belongs to another user, is not a source file.
        with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            parent = pending.pop()
            names = os.listdir(parent)  # noqa: PTH208 - names are matched before paths are made
            if "pyvenv.cfg" in names and parent != directory and not is_whole:
                continue
            if is_whole and not names and parent != directory and not any(one.excludes(parent) for one in ignores):
                files[parent] = EMPTY_FOLDER
            for path in (parent / name for name in names if not unwatched.match(name)):
                with contextlib.suppress(FileNotFoundError):
                    status = path.lstat()
                    excluding = [ignore for ignore in ignores if ignore.excludes(path)]
                    if not stat.S_ISDIR(status.st_mode):
                        if not excluding and (stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode)):
                            files[path] = _fingerprint(status)
                    elif all(ignore.may_include_below(path) for ignore in excluding):
                        pending.append(path)
    return files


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


def _fingerprint(status: os.stat_result) -> tuple[int, ...]:
    return status.st_mtime_ns, status.st_size, status.st_ino, status.st_mode
