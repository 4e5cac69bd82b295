"""Applying one layer's entries to a directory, through directory descriptors only."""

import errno
import os
import posixpath
import stat
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.tar.entries import (
    BLOCK_DEVICE,
    CHAR,
    DIRECTORY,
    FIFO,
    HARDLINK,
    REGULAR,
    SYMLINK,
    Entry,
    TarError,
)
from sextant._shared.foundation.formats.tar.extracting import write_data
from sextant._shared.foundation.formats.tar.reading import TarReader
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._systems.containers.runtime.errors import ImageError
from sextant._systems.containers.runtime.unpack.inroot import open_directory

WHITEOUT = ".wh."
OPAQUE = ".wh..wh..opq"
# In a user namespace overlayfs reads user.* instead, nobody can write trusted.*, and only whiteouts can be made as
# devices.
_IS_NAMESPACED = is_in_user_namespace()
OPAQUE_XATTR = "user.overlay.opaque" if _IS_NAMESPACED else "trusted.overlay.opaque"
_IGNORED_XATTRS = ("trusted.", "user.overlay.")
_CACHED_DIRECTORIES = 128
_MAX_NANOSECONDS = (1 << 63) - 1
"""As in containerd, times outside 1970 to 2262 become 1970: some builders write year 1."""


@dataclass(frozen=True, slots=True)
class UnpackLimits:
    """Limits on an unpacked layer, against decompression bombs."""

    entries: int = 5_000_000
    file_bytes: int = 256 << 30
    path_bytes: int = 4095


@dataclass(slots=True)
class AppliedLayer:
    """The result of unpacking a layer: its size, and the parent directories that had no tar entry.

    Those inherit their attributes from lower layers.
    """

    entries: int = 0
    size: int = 0
    implied: list[str] = field(default_factory=list)


class LayerApplier:
    """Extracts one image layer's tar entries below ``root``. Without ``has_whiteouts``, no name is special."""

    def __init__(self, root: Path, limits: UnpackLimits, *, has_whiteouts: bool = True) -> None:
        self._has_whiteouts = has_whiteouts
        self._root = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        self._limits = limits
        self._directories: OrderedDict[str, int] = OrderedDict()
        self._times: dict[str, int] = {}
        self._implied: dict[str, None] = {}
        self.applied = AppliedLayer()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._forget_directories()
        os.close(self._root)

    def apply(self, reader: TarReader) -> AppliedLayer:
        """Extract all of a layer's entries. Directory times are set last, since later entries would change them."""
        try:
            for entry in reader:
                self._apply(entry, reader)
        except TarError as problem:
            raise ImageError(f"layer: {problem}") from problem
        self._forget_directories()
        for path, mtime_ns in self._times.items():
            self._set_directory_time(path, mtime_ns)
        self.applied.implied = [path for path in self._implied if path not in self._times]
        return self.applied

    def _apply(self, entry: Entry, reader: TarReader) -> None:
        self._count(entry)
        if not 0 <= entry.mtime_ns <= _MAX_NANOSECONDS:
            entry.mtime_ns = 0
        path = clean_path(entry.name, self._limits.path_bytes)
        if not path:
            self._apply_root(entry)
            return
        parent_path, _, base = path.rpartition("/")
        parent = self._parent(parent_path)
        if base.startswith(WHITEOUT) and self._has_whiteouts:
            self._whiteout(parent, base)
        else:
            self._entry(parent, base, path, entry, reader)

    def _count(self, entry: Entry) -> None:
        self.applied.entries += 1
        self.applied.size += entry.size
        if self.applied.entries > self._limits.entries:
            raise ImageError(f"layer: more than {self._limits.entries} entries")
        if self.applied.size > self._limits.file_bytes:
            raise ImageError(f"layer: its files have more than {self._limits.file_bytes} bytes")

    def _entry(self, parent: int, base: str, path: str, entry: Entry, reader: TarReader) -> None:
        if entry.kind == DIRECTORY:
            self._directory(parent, base, path, entry)
        elif entry.kind == REGULAR:
            self._regular(parent, base, entry, reader)
        elif entry.kind == SYMLINK:
            self._make(parent, base, lambda: os.symlink(entry.link, base, dir_fd=parent))
            _set_attributes_at(parent, base, entry)
        elif entry.kind == HARDLINK:
            self._hard_link(parent, base, path, entry)
        elif entry.kind in (CHAR, BLOCK_DEVICE, FIFO):
            self._special(parent, base, entry)
        else:
            raise ImageError(f"layer: {entry.name!r} has the unknown type {entry.kind!r}")

    # --- directories ----------------------------------------------------------------------------------------------

    def _parent(self, path: str) -> int:
        descriptor = self._directories.get(path)
        if descriptor is not None:
            self._directories.move_to_end(path)
            return descriptor
        try:
            descriptor = open_directory(self._root, path, self._make_implied)
        except NotADirectoryError as problem:
            raise ImageError(f"layer: {path!r} is used as a directory, but is none") from problem
        except OSError as problem:
            if problem.errno == errno.ELOOP:
                raise ImageError(f"layer: too many levels of symbolic links in {path!r}") from problem
            raise
        self._directories[path] = descriptor
        if len(self._directories) > _CACHED_DIRECTORIES:
            os.close(self._directories.popitem(last=False)[1])
        return descriptor

    def _make_implied(self, parent: int, name: str, path: str) -> None:
        os.mkdir(name, 0o755, dir_fd=parent)
        os.chmod(name, 0o755, dir_fd=parent)  # noqa: S103 - what every runtime gives an implied directory
        self._implied[path] = None

    def _forget_directories(self) -> None:
        while self._directories:
            os.close(self._directories.popitem()[1])

    def _directory(self, parent: int, base: str, path: str, entry: Entry) -> None:
        hides_lower = False
        try:
            os.mkdir(base, 0o700, dir_fd=parent)
        except FileExistsError:
            status = os.stat(base, dir_fd=parent, follow_symlinks=False)
            if not stat.S_ISDIR(status.st_mode):
                hides_lower = is_whiteout(status)
                self._remove(parent, base)
                os.mkdir(base, 0o700, dir_fd=parent)
        descriptor = os.open(base, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
        try:
            _set_attributes(descriptor, entry)
            if hides_lower:
                os.setxattr(descriptor, OPAQUE_XATTR, b"y")
        finally:
            os.close(descriptor)
        self._times[path] = entry.mtime_ns

    def _apply_root(self, entry: Entry) -> None:
        if entry.kind == DIRECTORY:
            _set_attributes(self._root, entry)
            self._times[""] = entry.mtime_ns

    def _set_directory_time(self, path: str, mtime_ns: int) -> None:
        try:
            descriptor = open_directory(self._root, path)
        except FileNotFoundError, NotADirectoryError:
            return  # replaced by a later entry
        try:
            os.utime(descriptor, ns=(mtime_ns, mtime_ns))
        finally:
            os.close(descriptor)

    # --- everything else ------------------------------------------------------------------------------------------

    def _regular(self, parent: int, base: str, entry: Entry, reader: TarReader) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        try:
            descriptor = os.open(base, flags, 0o600, dir_fd=parent)
        except FileExistsError:
            self._remove(parent, base)
            descriptor = os.open(base, flags, 0o600, dir_fd=parent)
        try:
            write_data(descriptor, entry, reader.read_parts)
            _set_attributes(descriptor, entry)
            os.utime(descriptor, ns=(entry.mtime_ns, entry.mtime_ns))
        finally:
            os.close(descriptor)

    def _hard_link(self, parent: int, base: str, path: str, entry: Entry) -> None:
        target = clean_path(entry.link, self._limits.path_bytes)
        if target == path:
            return
        directory, _, name = target.rpartition("/")
        try:
            source = open_directory(self._root, directory)
        except (FileNotFoundError, NotADirectoryError) as problem:
            raise ImageError(
                f"layer: hard link {entry.name!r} to {entry.link!r}, which is not in this layer"
            ) from problem
        try:
            status = os.stat(name, dir_fd=source, follow_symlinks=False)
            if stat.S_ISDIR(status.st_mode):
                raise ImageError(f"layer: hard link {entry.name!r} to the directory {entry.link!r}")
            self._make(
                parent, base, lambda: os.link(name, base, src_dir_fd=source, dst_dir_fd=parent, follow_symlinks=False)
            )
        except FileNotFoundError as problem:
            raise ImageError(
                f"layer: hard link {entry.name!r} to {entry.link!r}, which is not in this layer"
            ) from problem
        finally:
            os.close(source)

    def _special(self, parent: int, base: str, entry: Entry) -> None:
        kind = {CHAR: stat.S_IFCHR, BLOCK_DEVICE: stat.S_IFBLK, FIFO: stat.S_IFIFO}[entry.kind]
        if not all(0 <= number < 1 << 20 for number in entry.device):
            raise ImageError(f"layer: {entry.name!r} has the device number {entry.device}")
        if entry.kind == CHAR and entry.device == (0, 0):
            raise ImageError(f"layer: {entry.name!r} is a device 0:0, which would act as a whiteout")
        if _IS_NAMESPACED and entry.kind != FIFO:
            return
        self._make(parent, base, lambda: os.mknod(base, kind | 0o600, os.makedev(*entry.device), dir_fd=parent))
        _set_attributes_at(parent, base, entry)

    def _whiteout(self, parent: int, base: str) -> None:
        """Apply the whiteout entry named ``base`` in the directory descriptor ``parent``.

        It hides lower layers only; this layer's entry of the same name stays, in either order.
        """
        if base == OPAQUE:
            os.setxattr(parent, OPAQUE_XATTR, b"y")
            return
        name = base.removeprefix(WHITEOUT)
        if name.startswith(WHITEOUT):
            return  # aufs bookkeeping
        if name in ("", ".", ".."):
            raise ImageError(f"layer: the whiteout {base!r} names no file")
        try:
            status = os.stat(name, dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            os.mknod(name, stat.S_IFCHR, os.makedev(0, 0), dir_fd=parent)
            return
        if stat.S_ISDIR(status.st_mode):
            descriptor = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
            try:
                os.setxattr(descriptor, OPAQUE_XATTR, b"y")
            finally:
                os.close(descriptor)

    def _make(self, parent: int, base: str, create: Callable[[], None]) -> None:
        try:
            create()
        except FileExistsError:
            self._remove(parent, base)
            create()

    def _remove(self, parent: int, base: str) -> None:
        """Remove a path that a later tar entry replaces, and drop cached directory descriptors that may be below it."""
        self._forget_other_directories(parent)
        if stat.S_ISDIR(os.stat(base, dir_fd=parent, follow_symlinks=False).st_mode):
            remove_tree(Path(base), dir_fd=parent)
        else:
            os.unlink(base, dir_fd=parent)

    def _forget_other_directories(self, parent: int) -> None:
        for path, descriptor in list(self._directories.items()):
            if descriptor != parent:
                os.close(descriptor)
                del self._directories[path]


def clean_path(name: str, limit: int) -> str:
    """Normalise a tar entry's ``name`` within the image root: ``/a``, ``../a`` and ``b/../a`` all become ``a``.

    A path longer than ``limit`` bytes is an error.
    """
    if "\0" in name:
        raise ImageError(f"layer: the path {name!r} is none")
    path = posixpath.normpath(f"/{name}").lstrip("/")
    raw = os.fsencode(path)
    if len(raw) > limit or (len(raw) > 255 and max(map(len, raw.split(b"/"))) > 255):
        raise ImageError(f"layer: the path {name[:80]!r}... is longer than {limit} bytes, or a part of it than 255")
    return path


def is_whiteout(status: os.stat_result) -> bool:
    return stat.S_ISCHR(status.st_mode) and status.st_rdev == 0


def _give(place: int | str, entry: Entry, **options: Any) -> None:
    """Chown ``place`` to the entry's owner, whose ids may be unmapped in a user namespace."""
    try:
        os.chown(place, entry.uid, entry.gid, **options)
    except OSError as problem:
        if problem.errno != errno.EINVAL:
            raise
        owner = f"{entry.uid}:{entry.gid}"
        raise ImageError(f"layer: {entry.name!r} belongs to {owner}, ids that this node does not have") from problem


def _set_attributes(descriptor: int, entry: Entry) -> None:
    # in this order: chown takes setuid bits and capabilities away
    _give(descriptor, entry)
    os.fchmod(descriptor, entry.mode)
    _set_xattrs(descriptor, entry.xattrs)


def _set_attributes_at(parent: int, base: str, entry: Entry) -> None:
    """Set the attributes of a symbolic link or device without opening or following it."""
    _give(base, entry, dir_fd=parent, follow_symlinks=False)
    if entry.kind != SYMLINK:
        os.chmod(base, entry.mode, dir_fd=parent)
    possible = {name: value for name, value in entry.xattrs.items() if not name.startswith("user.")}
    _set_xattrs(f"/proc/self/fd/{parent}/{base}", possible, follow_symlinks=False)
    os.utime(base, ns=(entry.mtime_ns, entry.mtime_ns), dir_fd=parent, follow_symlinks=False)


def _set_xattrs(place: int | str, xattrs: dict[str, bytes], *, follow_symlinks: bool = True) -> None:
    for name, value in xattrs.items():
        if not name.startswith(_IGNORED_XATTRS):
            try:
                os.setxattr(place, name, value, follow_symlinks=follow_symlinks)
            except OSError as problem:
                # other systems have attributes that Linux does not, such as com.apple.provenance
                if problem.errno != errno.ENOTSUP and not name.startswith("security.selinux"):
                    raise
