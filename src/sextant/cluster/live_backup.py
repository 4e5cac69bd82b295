"""Online backup of a running cluster: snapshots the store, and archives files that may change while being read."""

import asyncio
import contextlib
import errno
import logging
import os
import shutil
import socket
import tarfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from sextant.cluster.layout import Layout
from sextant.cluster.sparse_tar import add_file
from sextant.foundation.errors import SextantError
from sextant.foundation.trees import walk
from sextant.store import snapshot
from sextant.store.embedded import EmbeddedEngine
from sextant.store.engine import StoreError

SOCKET_NAME = "snapshot.sock"
ANSWER_SECONDS = 300.0
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW

logger = logging.getLogger("sextant.backup")


@contextlib.contextmanager
def _socket_address(layout: Layout) -> Iterator[str]:
    """Yield a short ``/proc/self/fd`` path to the snapshot socket, since Unix socket paths are limited to 107 bytes."""
    directory = os.open(layout.run, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{SOCKET_NAME}"
    finally:
        os.close(directory)


async def serve_snapshots(layout: Layout, components: Mapping[str, Any]) -> None:
    """Serve snapshots of the embedded store on a Unix socket, for online backups.

    Runs in the control plane process; only the owner can connect.
    """
    if not isinstance(engine := components.get("store"), EmbeddedEngine):
        return
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_UNIX) as listener:
        (layout.run / SOCKET_NAME).unlink(missing_ok=True)
        with _socket_address(layout) as address:
            listener.bind(address)
        (layout.run / SOCKET_NAME).chmod(0o600)
        listener.listen()
        listener.setblocking(False)
        while True:
            connection, _ = await loop.sock_accept(listener)
            try:
                with connection, contextlib.closing(await engine.snapshot()) as taken:
                    for chunk in taken.chunks():
                        await asyncio.wait_for(loop.sock_sendall(connection, chunk), ANSWER_SECONDS)
            except (OSError, StoreError) as error:
                logger.warning("a snapshot of the store was not sent: %s", error)


def fetch_store(layout: Layout, directory: Path) -> Path:
    """Copy the running store, as of one revision, into ``directory`` and return the copy's path.

    Raises:
        SextantError: the control plane does not answer, or its snapshot is incomplete.

    """
    file = directory / "snapshot"
    try:
        with socket.socket(socket.AF_UNIX) as connection, _socket_address(layout) as address:
            connection.settimeout(ANSWER_SECONDS)
            connection.connect(address)
            with connection.makefile("rb") as source, file.open("wb") as target:
                shutil.copyfileobj(source, target)
        snapshot.restore(file, directory / "store")
    except (OSError, snapshot.SnapshotError) as error:
        raise SextantError(f"the control plane in {layout.root} gave no snapshot of its store: {error}") from error
    file.unlink()
    return directory / "store"


def add_changing(
    tar: tarfile.TarFile, path: Path, name: str, adjust: Callable[[tarfile.TarInfo], tarfile.TarInfo] | None
) -> None:
    """Add the tree at ``path`` to a tar archive as ``name``, while another process may be writing to it.

    ``adjust``, if given, transforms each member's header. Symlinks are never followed, even if they appear during the
    walk. Entries are added in reverse name order, so that a registry's tags come before its manifests, and those before
    its blobs. Holes in files take no room.
    """
    archived: dict[tuple[int, int, int], str] = {}
    with contextlib.closing(_Position(path.parent)) as position:
        position.levels[0].unvisited.append(path.name)
        while entry := position.next_entry():
            member = f"{position.levels[-1].member}/{entry}" if len(position.levels) > 1 else name
            if _add_entry(tar, position.directory, entry, member, adjust or (lambda header: header), archived):
                position.enter(entry, member)


class _Level(NamedTuple):
    entry: str
    member: str
    status: os.stat_result
    unvisited: list[str]


class _Position:
    """A walk's place in a tree of any depth. It holds two descriptors, and goes on if directories are moved."""

    def __init__(self, top: Path) -> None:
        self._top = os.open(top, os.O_PATH | os.O_DIRECTORY)
        self.directory = os.dup(self._top)
        self.levels = [_Level("", "", os.fstat(self._top), [])]

    def close(self) -> None:
        os.close(self._top)
        os.close(self.directory)

    def enter(self, entry: str, member: str) -> None:
        """Visit the contents of the directory ``entry`` next, unless it is empty, has vanished or is one no more."""
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), contextlib.ExitStack() as stack:
            stack.callback(os.close, opened := os.open(entry, _DIRECTORY, dir_fd=self.directory))
            if children := sorted(os.listdir(opened)):  # noqa: PTH208 - by descriptor
                self._move(os.dup(opened))
                self.levels.append(_Level(entry, member, os.fstat(opened), children))

    def next_entry(self) -> str:
        """Return the next name, which is in ``directory``, or "" at the end."""
        while not self.levels[-1].unvisited:
            if len(self.levels) == 1:
                return ""
            self.levels.pop()
            if not self._step("..", self.levels[-1]):
                self._descend_again()
        return self.levels[-1].unvisited.pop()

    def _descend_again(self) -> None:
        """Find the current level from the top. Levels that are no longer in their place count as vanished."""
        self._move(os.dup(self._top))
        for depth, level in enumerate(self.levels[1:], 1):
            if not self._step(level.entry, level):
                del self.levels[depth:]
                return

    def _step(self, entry: str, level: _Level) -> bool:
        """Move to ``entry`` if it is the directory of ``level``, and return whether it is."""
        try:
            opened = os.open(entry, os.O_PATH | os.O_NOFOLLOW, dir_fd=self.directory)
        except FileNotFoundError:
            return False
        if not os.path.samestat(os.fstat(opened), level.status):
            os.close(opened)
            return False
        self._move(opened)
        return True

    def _move(self, opened: int) -> None:
        os.close(self.directory)
        self.directory = opened


def _add_entry(
    tar: tarfile.TarFile,
    parent: int,
    entry: str,
    name: str,
    adjust: Callable[[tarfile.TarInfo], tarfile.TarInfo],
    archived: dict[tuple[int, int, int], str],
) -> bool:
    """Add an entry of the directory ``parent``, and return whether it is a directory, whose contents are still to add.

    ``archived`` names the hard-linked files by device, inode and ctime. tarfile's own table of hard links is not used:
    it also holds files that vanished before they were read, and inode numbers that have been reused since.
    """
    with contextlib.suppress(FileNotFoundError), contextlib.ExitStack() as stack:
        member: tarfile.TarInfo | None = tar.gettarinfo(f"/proc/self/fd/{parent}/{entry}", name)
        if member is None:  # a socket
            return False
        if not (member.isreg() or member.islnk()):
            tar.addfile(adjust(member))
            return member.isdir()
        descriptor = os.open(entry, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
        stack.callback(os.close, descriptor)
        status = os.fstat(descriptor)
        identity = (status.st_dev, status.st_ino, status.st_ctime_ns)
        if identity in archived:
            member.type, member.linkname, member.size = tarfile.LNKTYPE, archived[identity], 0
            tar.addfile(adjust(member))
            return False
        member.type, member.linkname, member.size = tarfile.REGTYPE, "", status.st_size
        add_file(tar, adjust(member), descriptor)
        if status.st_nlink > 1:
            archived[identity] = name
    return False


def written_since(volumes: Path, moment_ns: int) -> list[str]:
    """Return the names of the volumes that contain a file with a ctime at or after ``moment_ns``."""

    def has_changed(volume: Path) -> bool:
        try:
            return volume.stat().st_ctime_ns >= moment_ns or any(
                entry.status.st_ctime_ns >= moment_ns for entry in walk(volume.resolve())
            )
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ESTALE):
                raise
            return True

    return [volume.name for volume in sorted(volumes.glob("*")) if volume.is_dir() and has_changed(volume)]
