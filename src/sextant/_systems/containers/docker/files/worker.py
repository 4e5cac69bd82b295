"""The process that reads or writes a container's files for one request.

Its input is a line of JSON with the request, and then the archive to extract, if any. Its output is a line of JSON
with the result, and then the archive that was asked for, if any. Last, stderr gets the outcome or an error's message.
"""

import json
import os
import posixpath
import stat
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from sextant._systems.containers.docker.errors import DockerError, NotFoundError
from sextant._systems.containers.docker.files.extraction import extract
from sextant._systems.containers.docker.files.packing import TarWriter
from sextant._systems.containers.docker.files.view import Mount, View, enter
from sextant._systems.containers.runtime.keep_id.ids import Exchange
from sextant._systems.containers.runtime.keep_id.trees import kept_user

DONE, PATH_NOT_FOUND = b"\0", b"\1"
"""The outcomes."""
_GO_KINDS = {
    stat.S_IFDIR: 1 << 31,
    stat.S_IFLNK: 1 << 27,
    stat.S_IFBLK: 1 << 26,
    stat.S_IFCHR: 1 << 26 | 1 << 21,
    stat.S_IFIFO: 1 << 25,
    stat.S_IFSOCK: 1 << 24,
}
_GO_FLAGS = {stat.S_ISUID: 1 << 23, stat.S_ISGID: 1 << 22, stat.S_ISVTX: 1 << 20}
"""These two have the bits of Go's ``fs.FileMode``."""


def _confine(view: View) -> tuple[Exchange, Exchange]:
    """Enter the view, and return how the container's user and group ids are stored.

    Nothing can be imported afterwards, since the container would supply the code.
    """
    user = kept_user(Path(view.root).parent)
    ids = user.uids, user.gids
    sys.meta_path.clear()
    os.umask(0o022)
    enter(view)
    return ids


def _stat(view: View, path: str) -> None:
    _confine(view)
    _reply(_describe(path))


def _read(view: View, path: str) -> None:
    ids = _confine(view)
    path = _absolute(path)
    _reply(_describe(path))
    archive = TarWriter(sys.stdout.buffer, ids)
    archive.add_tree(path, _base_name(path))
    archive.finish()


def _export(view: View) -> None:
    ids = _confine(view)
    _reply({})
    archive = TarWriter(sys.stdout.buffer, ids)
    archive.add_tree("/", "")
    archive.finish()


def _read_layer(view: View, paths: list[tuple[str, bool]]) -> None:
    ids = _confine(view)
    _reply({})
    archive = TarWriter(sys.stdout.buffer, ids)
    for path, is_deleted in paths:
        if is_deleted:
            archive.add_whiteout(path.lstrip("/"))
        else:
            archive.add(path, path.lstrip("/"))
    for mount in view.mounts:
        archive.add_tree(mount.destination, mount.destination.lstrip("/"))
    archive.finish()


def _extract(view: View, path: str, owner: list[int] | None, *, keeps_kinds: bool) -> None:
    ids = _confine(view)
    directory = os.path.realpath(_absolute(path))
    if not stat.S_ISDIR(_status(directory).st_mode):
        raise DockerError("extraction point is not a directory")
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        is_mounted = any(Path(directory).is_relative_to(mount.destination) for mount in view.mounts)
        raise DockerError(f"{'mounted volume' if is_mounted else 'container rootfs'} is marked read-only")
    extract(sys.stdin.buffer, directory, owner, keeps_kinds=keeps_kinds, ids=ids)
    _reply({})


def _absolute(path: str) -> str:
    """Clean a path, but keep a final ``/``, which asks for a directory, and ``/.``, which asks for its contents."""
    cleaned = posixpath.normpath("/" + path.lstrip("/"))
    if _base_name(path) == ".":
        cleaned = posixpath.join(cleaned, ".")
    return posixpath.join(cleaned, "") if path.endswith("/") else cleaned


def _base_name(path: str) -> str:
    return posixpath.basename(path.rstrip("/")) or "/"


def _status(path: str) -> os.stat_result:
    try:
        return os.lstat(path)
    except FileNotFoundError:
        raise NotFoundError(path) from None


def _describe(path: str) -> dict[str, Any]:
    status = _status(path)
    kind = _GO_KINDS.get(stat.S_IFMT(status.st_mode), 0)
    flags = sum(flag for bit, flag in _GO_FLAGS.items() if status.st_mode & bit)
    return {
        "name": _base_name(path),
        "size": status.st_size,
        "mode": kind | flags | (status.st_mode & 0o777),
        "mtime": status.st_mtime_ns,
        "linkTarget": os.path.realpath(path) if stat.S_ISLNK(status.st_mode) else "",
    }


def _reply(result: dict[str, Any]) -> None:
    sys.stdout.buffer.write(json.dumps(result).encode() + b"\n")
    sys.stdout.buffer.flush()


_OPERATIONS: dict[str, Callable[..., None]] = {
    "stat": _stat,
    "read": _read,
    "export": _export,
    "read_layer": _read_layer,
    "extract": _extract,
}


def main() -> None:
    operation, (root, mounts, is_writable), arguments = json.loads(sys.stdin.buffer.readline())
    view = View(root, [Mount(*mount) for mount in mounts], is_writable)
    try:
        _OPERATIONS[operation](view, **arguments)
        sys.stdout.buffer.flush()
    except NotFoundError:
        os.write(2, PATH_NOT_FOUND)
    except Exception as error:  # noqa: BLE001 - reported; a traceback would read its source lines in the container
        os.write(2, _message(error).encode(errors="replace")[:4096])
    else:
        os.write(2, DONE)


def _message(error: Exception) -> str:
    if isinstance(error, OSError) and error.strerror and error.filename:
        return f"{error.filename}: {error.strerror.lower()}"
    return str(error).removeprefix("layer: ") or repr(error)
