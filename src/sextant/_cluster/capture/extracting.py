"""Extracting a checked archive. No member leads out of the target directory."""

import contextlib
import hashlib
import itertools
import os
import shutil
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec.structs import replace

from sextant._cluster.capture import xattrs
from sextant._cluster.capture.boundary import Boundary
from sextant._cluster.capture.copying import NO_LINK
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.members import FILE_TYPES
from sextant._cluster.capture.reading import Archive
from sextant._cluster.capture.spool import Member
from sextant._cluster.capture.tar_trees import IN_VOLUMES
from sextant._shared.foundation.formats.tar.entries import DIRECTORY, HARDLINK, REGULAR, SYMLINK, Entry
from sextant._shared.foundation.formats.tar.extracting import write_data
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._shared.foundation.reporting import report_warning

IMAGE_BLOBS = "runtime/content/blobs/sha256"
_NEW_FILE = os.O_WRONLY | os.O_CREAT | os.O_EXCL


def extract(archive: Archive, root: Path, disks: Mapping[Path, Path] | None = None) -> None:
    """Extract all members into ``root``, and check the blobs of images against their digests.

    ``disks`` maps the user's links in ``root``, through which members may lead out of it, to their targets.
    """
    _Extraction(archive, root, disks or {}).run()


def _folder_of(member: Member) -> str:
    return member.entry.name.rpartition("/")[0]


class _Extraction:
    """Members are created through a descriptor of their folder, so a path is resolved once for all its neighbours."""

    def __init__(self, archive: Archive, root: Path, disks: Mapping[Path, Path]) -> None:
        self._archive = archive
        self._root = root
        self._disks = disks
        self._boundary = Boundary(root, archive.path, disks)
        self._disowned = 0
        self._first_disowned: Entry | None = None

    def run(self) -> None:
        source = self._archive.data()
        for folder, members in itertools.groupby(self._archive.members(), _folder_of):
            self._fill(folder, members, source)
        for member in self._archive.directories_in_reverse():  # contents first: a mode may shut this user out
            self._finish_directory(member.entry)
        if example := self._first_disowned:
            report_warning(
                f"the owners of {self._disowned} files cannot be set, such as {example.uid}:{example.gid} for "
                f"{example.name!r}, so pods may be unable to use them: restore as root, on a file system with owners"
            )

    def _fill(self, folder: str, members: Iterable[Member], source: ByteSource) -> None:
        with contextlib.ExitStack() as stack:
            parent = None
            has_blobs = Path(folder) == Path(IMAGE_BLOBS)
            for member in members:
                self._boundary.require_plain(member.entry)
                if parent is None:
                    parent = _open_or_make(self._boundary.resolve_folder(member.entry.name))
                    stack.callback(os.close, parent)
                source.skip(member.offset - source.position)
                try:
                    self._place(member, parent, source)
                except OSError as error:
                    error.filename, error.filename2 = str(self._root / member.entry.name), None
                    raise
                if has_blobs:
                    self._require_digest(member.entry)

    def _place(self, member: Member, parent: int, source: ByteSource) -> None:
        base = member.entry.name.rpartition("/")[2]
        try:
            self._create(member.entry, parent, base, source)
        except FileExistsError:
            if self._make_way(member, parent, base):
                self._create(member.entry, parent, base, source)

    def _create(self, entry: Entry, parent: int, base: str, source: ByteSource) -> None:
        """Create an entry, without following a link. Raises ``FileExistsError`` before any data is read."""
        if entry.kind == REGULAR:
            file = os.open(base, _NEW_FILE, 0o600, dir_fd=parent)
            try:
                write_data(file, entry, source.parts)
                self._set_attributes(file, entry)
            finally:
                os.close(file)
        elif entry.kind == DIRECTORY:
            os.mkdir(base, 0o700, dir_fd=parent)
        elif entry.kind == HARDLINK:
            self._link(self._boundary.resolve_link(entry), parent, base, entry)
        elif entry.kind in FILE_TYPES:
            if entry.kind == SYMLINK:
                os.symlink(entry.link, base, dir_fd=parent)
            else:
                os.mknod(base, FILE_TYPES[entry.kind] | 0o600, os.makedev(*entry.device), dir_fd=parent)
            self._set_attributes(f"/proc/self/fd/{parent}/{base}", entry)
        else:
            raise BackupError(f"{self._archive.path}: {entry.name!r} has the unknown type {entry.kind!r}")

    def _link(self, first: Path, parent: int, base: str, entry: Entry) -> None:
        """Give a file another name. Where the file system cannot, make a copy."""
        try:
            os.link(first, base, dst_dir_fd=parent, follow_symlinks=False)
        except OSError as error:
            if error.errno not in NO_LINK or not stat.S_ISREG(first.lstat().st_mode):
                raise
            with first.open("rb") as data, os.fdopen(os.open(base, _NEW_FILE, 0o600, dir_fd=parent), "wb") as copy:
                shutil.copyfileobj(data, copy)
                copy.flush()
                self._set_attributes(copy.fileno(), replace(entry, kind=REGULAR))

    def _make_way(self, member: Member, parent: int, base: str) -> bool:
        """Delete what has a member's name, and return True. For a directory that may stay, return False."""
        entry = member.entry
        path = self._boundary.resolve_folder(entry.name) / base
        if path in self._disks:
            if entry.kind != DIRECTORY:
                raise BackupError(f"{self._archive.path}: {entry.name!r} would replace the link {path}")
            return False
        status = os.lstat(base, dir_fd=parent)
        if stat.S_ISLNK(status.st_mode) and self._was_extracted(status, member.number):
            raise BackupError(f"{self._archive.path}: {entry.name!r} has the name of an earlier link")
        if entry.kind == DIRECTORY and path.is_dir():
            return False
        os.unlink(base, dir_fd=parent)
        return True

    def _was_extracted(self, link: os.stat_result, before: int) -> bool:
        """Whether a symbolic link is one of the members before the number ``before``, rather than the user's."""
        earlier = itertools.takewhile(lambda member: member.number < before, self._archive.members())
        paths = (self._root / member.entry.name for member in earlier if member.entry.kind == SYMLINK)
        return any(os.path.samestat(path.lstat(), link) for path in paths)

    def _finish_directory(self, entry: Entry) -> None:
        path = self._boundary.resolve_folder(entry.name) / entry.name.rpartition("/")[2]
        path = self._disks.get(path, path)
        if not path.is_symlink():  # the user's, within the data directory
            self._set_attributes(str(path), entry)

    def _set_attributes(self, place: int | str, entry: Entry) -> None:
        """Set the owner, extended attributes, mode and time of an open file or a path."""
        is_open = isinstance(place, int)
        mode = entry.mode
        if in_volumes := IN_VOLUMES.match(entry.name):  # the cluster's own files are its new owner's
            is_folder_of_volumes = in_volumes.end() == len(entry.name)
            if not (is_folder_of_volumes or self._set_owner(place, entry)):  # first: it drops capabilities
                mode &= ~(stat.S_ISUID | stat.S_ISGID)
            if entry.xattrs:
                xattrs.restore(place, entry.xattrs, f"{self._root}/{entry.name}")
        try:
            if entry.kind != SYMLINK:
                os.chmod(place, mode)  # noqa: PTH101 - or a descriptor
            os.utime(place, ns=(entry.mtime_ns, entry.mtime_ns), follow_symlinks=is_open)
        except (PermissionError, OverflowError, ValueError) as error:
            report_warning(f"the mode or time of {entry.name!r} is not restored: {error}")

    def _set_owner(self, place: int | str, entry: Entry) -> bool:
        try:
            os.chown(place, entry.uid, entry.gid, follow_symlinks=isinstance(place, int))
        except OSError, OverflowError:
            self._disowned += 1
            self._first_disowned = self._first_disowned or entry
            return False
        return True

    def _require_digest(self, entry: Entry) -> None:
        path = self._root / entry.name
        if entry.kind == REGULAR:
            with path.open("rb") as file:
                if hashlib.file_digest(file, "sha256").hexdigest() == path.name:
                    return
        raise BackupError(
            f"{self._archive.path} is damaged: {entry.name!r} does not have the digest that it is named by"
        )


def _open_or_make(directory: Path) -> int:
    """Open a directory, and make it and its parents if need be, without recursion. A file may precede them."""
    absent = []
    path = directory
    while not path.exists():
        absent.append(path)
        path = path.parent
    for path in reversed(absent):
        path.mkdir(0o700)
    return os.open(directory, os.O_PATH | os.O_DIRECTORY)
