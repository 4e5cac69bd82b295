"""Writes the difference between two directory trees as an OCI layer."""

import os
import stat
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from sextant._systems.containers.runtime.unpack.layer import WHITEOUT
from sextant._systems.containers.runtime.unpack.stream import read_pieces


def write_changes(lower: Path, upper: Path, output: IO[bytes], latest: int | None = None) -> None:
    """Write the tar archive that turns ``lower`` into ``upper``. Times after ``latest`` are set back to it."""
    written = {Path()}
    with tarfile.open(fileobj=output, mode="w|") as archive:
        for path, is_deleted in _changes(lower, upper):
            for one in (*reversed(path.parents), *([] if is_deleted else [path])):
                if one not in written:
                    written.add(one)
                    _add(archive, upper / one, str(one), latest)
            if is_deleted:
                archive.addfile(tarfile.TarInfo(str(path.with_name(WHITEOUT + path.name))))


def _changes(lower: Path, upper: Path) -> Iterator[tuple[Path, bool]]:
    """Yield each path that differs, and whether it was deleted. Symbolic links are not followed."""
    pending = [(Path(), True)]
    while pending:
        directory, is_in_both = pending.pop()
        before = {entry.name for entry in (lower / directory).iterdir()} if is_in_both else set()
        after = {entry.name for entry in (upper / directory).iterdir()}
        for name in sorted(before - after):
            yield directory / name, True
        for name in sorted(after):
            path = directory / name
            if name not in before or not _is_same(lower / path, upper / path):
                yield path, False
            if _is_directory(upper / path):
                pending.append((path, name in before and _is_directory(lower / path)))


def _is_directory(path: Path) -> bool:
    return stat.S_ISDIR(path.lstat().st_mode)


def _is_same(old: Path, new: Path) -> bool:
    if _attributes(old) != _attributes(new):
        return False
    if new.is_symlink():
        return old.readlink() == new.readlink()
    # A time in whole seconds has come from an archive, and says nothing about the content.
    is_coarse = new.is_file() and new.stat().st_mtime_ns % 10**9 == 0
    return not is_coarse or _same_bytes(old, new)


def _same_bytes(old: Path, new: Path) -> bool:
    return all(one == other for one, other in zip(read_pieces(old), read_pieces(new), strict=False))


def _attributes(path: Path) -> tuple[object, ...]:
    status = path.lstat()
    content = None if stat.S_ISDIR(status.st_mode) else (status.st_size, status.st_mtime_ns)
    return status.st_mode, status.st_uid, status.st_gid, status.st_rdev, _capabilities(path), content


def _capabilities(path: Path) -> dict[str, str]:
    """Return a file's capabilities as PAX records. Like containerd's layers, these have no other xattrs."""
    name = "security.capability"
    if name not in os.listxattr(path, follow_symlinks=False):
        return {}
    return {f"SCHILY.xattr.{name}": os.getxattr(path, name, follow_symlinks=False).decode(errors="surrogateescape")}


def _add(archive: tarfile.TarFile, path: Path, name: str, latest: int | None) -> None:
    if stat.S_ISSOCK(path.lstat().st_mode):
        return
    entry = archive.gettarinfo(path, name)
    entry.uname = entry.gname = ""
    entry.mtime = int(entry.mtime if latest is None else min(entry.mtime, latest))
    entry.pax_headers = _capabilities(path)
    if not entry.isreg():
        archive.addfile(entry)
        return
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        archive.addfile(entry, file)
