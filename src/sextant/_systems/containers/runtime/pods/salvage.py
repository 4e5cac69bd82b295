"""Moves a directory out of a writable layer that is about to be deleted, if a request asks for it.

No container has the layer any more, so its files are at rest. A move needs no program in the image and no room for a
copy. After a failure the layer stays, and each step can be repeated.
"""

import contextlib
import logging
import os
import stat
from pathlib import Path

import msgspec

from sextant._shared.cri.salvage import (
    FILES,
    FOLDER,
    HEADER_BYTES,
    LISTS,
    REQUEST,
    Request,
    is_bytecode,
    module_of,
    request_name_of,
)
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.files.trees import Entry, tree_usage, walk
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.pods.state import Container, State

MAX_BYTES = 1 << 30

logger = logging.getLogger("sextant.runtime.snapshots")


class Salvage:
    """The requests and salvaged files of the runtime with the directory ``root``."""

    def __init__(self, root: Path, snapshotter: Snapshotter) -> None:
        self._folder = root / FOLDER
        self._snapshotter = snapshotter
        self._knows_layers = isinstance(snapshotter, Snapshotter)  # a plug-in's own has another layout
        try:
            if self._knows_layers:
                self._folder.mkdir(mode=0o700, exist_ok=True)
        except OSError as error:  # the runtime must start on a full disk
            logger.warning("the files of removed containers cannot be asked for: %s", error)

    def is_asked_for(self, container: Container) -> bool:
        return self._knows_layers and presence.exists(self._place(container) / REQUEST)

    def wanted_layers(self) -> list[str]:
        """Return the keys of the layers that are asked for, while the runtime does not run."""
        containers = State(self._folder.parent).containers if presence.entries(self._folder) else {}
        return [container.snapshot_key for container in containers.values() if self.is_asked_for(container)]

    def require_room(self, container: Container) -> None:
        """Raise if too much of its predecessors waits. A CronJob or a crash loop would otherwise fill the disk."""
        if tree_usage(place := self._place(container))[0] > MAX_BYTES:
            raise FailedPreconditionError(
                f"earlier containers have left over {MAX_BYTES >> 20} MiB in {place}: "
                "run 'sextant dev' in the project's folder"
            )

    def take(self, container: Container) -> None:
        if not (self.is_asked_for(container) and (snapshot := self._snapshotter.get(container.snapshot_key))):
            return
        place = self._place(container)
        request = msgspec.json.decode((place / REQUEST).read_bytes(), type=Request)
        layer = self._snapshotter.files(snapshot).resolve()
        # Without overlayfs the layer has a copy of the image, which was complete before this file was written.
        since = 0 if self._snapshotter.use_overlay else layer.with_name("meta.json").stat().st_mtime_ns
        files = next(filter(None, (_directory(layer, path) for path in request.paths)), None)
        if not (files and _leave_written(layer, files, since)):
            return
        target = place / container.id
        target.mkdir(exist_ok=True)
        if (lists := _directory(layer, request.lists)) and _leave_written(layer, lists, since):
            lists.rename(target / LISTS)
        files.rename(target / FILES)
        fsync_dir(target)
        fsync_dir(place)

    def _place(self, container: Container) -> Path:
        return self._folder / request_name_of(container.config)


def _directory(layer: Path, path: str) -> Path | None:
    """Return a directory of the layer. A link is not followed, as it could lead to the host's files."""
    directory = layer / path.lstrip("/")
    return directory if os.path.realpath(directory) == str(directory) and directory.is_dir() else None


def _leave_written(layer: Path, directory: Path, since: int) -> bool:
    """Leave only written files and links, which the runtime's user can then read. Return whether there are any."""
    has_files = False
    for entry in walk(directory):
        parent, name, status = entry
        if stat.S_ISDIR(status.st_mode):
            _take_over(name, stat.S_IRWXU, parent)
        elif status.st_ctime_ns <= since or not _has_own_content(layer, entry):
            os.unlink(name, dir_fd=parent)
        else:
            has_files = True
            if stat.S_ISREG(status.st_mode):
                _take_over(name, status.st_mode & 0o777 | stat.S_IRUSR, parent)
    _take_over(directory, stat.S_IRWXU)
    return has_files


def _has_own_content(layer: Path, entry: Entry) -> bool:
    """Whiteouts, pipes, an image's files with a new mode and the bytecode of existing modules have none."""
    if not stat.S_ISREG(entry.status.st_mode):
        return stat.S_ISLNK(entry.status.st_mode)
    parent = Path(f"/proc/self/fd/{entry.parent}")
    with contextlib.suppress(OSError):  # in doubt, the file is kept
        if "trusted.overlay.metacopy" in os.listxattr(parent / entry.name):
            return False
        module = module_of(str(parent.readlink().relative_to(layer) / entry.name))
        if module and os.path.lexists(layer.with_name("rootfs") / module):
            with (parent / entry.name).open("rb") as file:
                return not is_bytecode(file.read(HEADER_BYTES))
    return True


def _take_over(path: Path | str, mode: int, parent: int | None = None) -> None:
    os.chown(path, os.geteuid(), os.getegid(), dir_fd=parent)
    os.chmod(path, mode, dir_fd=parent)
