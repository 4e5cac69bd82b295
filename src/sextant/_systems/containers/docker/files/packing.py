"""Writes files as a tar archive. Only for a process that has entered its view.

``tarfile`` only encodes the headers. Its own writer keeps every entry in memory, and looks up the names of users,
for which the C library would load the container's NSS modules.
"""

import contextlib
import errno
import os
import posixpath
import stat
import tarfile
from typing import IO

from sextant._systems.containers.runtime.keep_id.ids import NO_EXCHANGE, Exchange

_PIECE_BYTES = 1 << 18
_CAPABILITIES = "security.capability"
_KINDS = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
}


class TarWriter:
    """Writes an archive. Sockets are left out, and so are files that a running container deletes meanwhile."""

    def __init__(self, output: IO[bytes], ids: tuple[Exchange, Exchange] = NO_EXCHANGE) -> None:
        self._ids = ids
        self._output = output
        self._linked_names: dict[tuple[int, int], str] = {}

    def add_tree(self, path: str, name: str) -> None:
        """Add ``path`` as ``name``, and all below it. With an empty name, only the latter."""
        pending = [(path, name)]
        while pending:
            path, name = pending.pop()
            if name:
                self.add(path, name)
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                if stat.S_ISDIR(os.lstat(path).st_mode):
                    children = sorted(os.listdir(path), reverse=True)  # noqa: PTH208 - a trailing slash matters
                    pending += [(posixpath.join(path, child), posixpath.join(name, child)) for child in children]

    def add(self, path: str, name: str) -> None:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            status = os.lstat(path)
            if stat.S_ISREG(status.st_mode):
                self._add_file(path, name)
            elif not stat.S_ISSOCK(status.st_mode):
                entry = _entry(name, status, self._ids)
                entry.linkname = os.readlink(path) if entry.issym() else ""  # noqa: PTH115 - keeps the exact text
                self._output.write(entry.tobuf())

    def add_whiteout(self, name: str) -> None:
        directory, base = posixpath.split(name)
        self._output.write(tarfile.TarInfo(posixpath.join(directory, f".wh.{base}")).tobuf())

    def finish(self) -> None:
        self._output.write(bytes(2 * tarfile.BLOCKSIZE))

    def _add_file(self, path: str, name: str) -> None:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb", buffering=0) as file:
            status = os.fstat(file.fileno())
            entry = _entry(name, status, self._ids)
            inode = (status.st_dev, status.st_ino)
            if status.st_nlink > 1 and self._linked_names.setdefault(inode, name) != name:
                entry.type = tarfile.LNKTYPE
                entry.linkname = self._linked_names[inode]
            elif entry.isreg():
                entry.size = status.st_size
                entry.pax_headers = _capabilities(file.fileno())
            self._output.write(entry.tobuf())
            missing = entry.size
            while missing:
                piece = file.read(min(missing, _PIECE_BYTES))
                if not piece:
                    raise OSError(f"{path} has shrunk while it was read")
                missing -= self._output.write(piece)
            self._output.write(bytes(-entry.size % tarfile.BLOCKSIZE))


def _entry(name: str, status: os.stat_result, ids: tuple[Exchange, Exchange]) -> tarfile.TarInfo:
    entry = tarfile.TarInfo(name)
    entry.type = _KINDS[stat.S_IFMT(status.st_mode)]
    entry.mode = stat.S_IMODE(status.st_mode)
    entry.uid, entry.gid = ids[0].shown(status.st_uid), ids[1].shown(status.st_gid)
    entry.mtime = int(status.st_mtime)
    entry.devmajor, entry.devminor = os.major(status.st_rdev), os.minor(status.st_rdev)
    return entry


def _capabilities(descriptor: int) -> dict[str, str]:
    try:
        value = os.getxattr(descriptor, _CAPABILITIES)
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return {}
    return {f"SCHILY.xattr.{_CAPABILITIES}": value.decode(errors="surrogateescape")}
