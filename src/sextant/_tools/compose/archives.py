"""The local side of ``cp``: the tar archives in which files travel."""

import os
import posixpath
import tarfile
from pathlib import Path
from typing import IO

from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.requests import Copy


def last_name(path: str) -> str:
    """Return the name that a source gets in a folder. That of ``folder/.``, which means its content, is the dot."""
    name = posixpath.basename(path.rstrip("/"))
    return "." if name in ("", "..") else name


def place_in_container(source: str, destination: str, *, is_folder: bool) -> tuple[str, str]:
    """Return the folder that gets a source, and its name there. ``is_folder`` tells of the ``destination``."""
    if is_folder:
        return destination, last_name(source)
    if destination.endswith("/") and not Path(source).is_dir():
        raise RefusalError(f"no such directory: {destination}")
    return posixpath.split(destination.rstrip("/"))


def pack(copy: Copy, name: str, archive: IO[bytes]) -> None:
    """Write the source of a copy to ``archive``, under ``name``."""
    source = Path(copy.source)

    def set_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uname = member.gname = ""
        if not copy.keeps_owners:
            member.uid = member.gid = 0
        return member

    with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as tar:
        if name == ".":  # the folder that gets the content keeps its owner and mode
            for child in source.iterdir():
                tar.add(child, child.name, filter=set_owner)
        else:
            tar.add(source.resolve() if copy.follows_link else source, name, filter=set_owner)
    archive.flush()
    archive.seek(0)
    os.lseek(archive.fileno(), 0, os.SEEK_SET)  # for a reader of its descriptor


def unpack(archive: IO[bytes], name: str, destination: str) -> None:
    """Unpack the one file or folder in ``archive``: as ``name`` in the folder ``destination``, or else in its place.

    The archive is the container's word. Nothing is written outside that one path, or through a symbolic link.
    """
    _refuse_links(Path(destination).absolute())
    is_folder = Path(destination).is_dir()
    top = Path(destination).resolve() / name if is_folder else Path(destination).resolve()
    try:
        with tarfile.open(fileobj=archive, mode="r:") as tar:
            for number, member in enumerate(tar):
                if number == 0 and destination.endswith("/") and not (is_folder or member.isdir()):
                    raise RefusalError(f"no such directory: {destination}")
                _extract(tar, member, top)
    except (tarfile.TarError, KeyError) as error:
        raise RefusalError(f"the container's tar has sent a broken archive: {error}") from error


def _refuse_links(destination: Path) -> None:
    """Raise if a path has a link, which an earlier copy may have brought. Those that led the shell here are its own."""
    here = Path(os.environ.get("PWD", "/"))
    for path in (destination, *destination.parents):
        if path.is_symlink() and not here.is_relative_to(path):
            real = os.path.realpath(destination)
            raise RefusalError(f"nothing is copied through the symbolic link {path}: remove it, or name {real!r}")


def _extract(tar: tarfile.TarFile, member: tarfile.TarInfo, top: Path) -> None:
    parts = member.name.split("/")[1:]
    path = top.joinpath(*parts)
    if ".." in parts or path.parent.resolve() != path.parent:
        raise RefusalError(f"{member.name} is not copied, as it would leave {top}")
    if path.is_symlink() or (path.is_file() and not member.isdir()):
        path.unlink()
    if member.isdir():
        path.mkdir(mode=member.mode & 0o777 | 0o700, exist_ok=True)
    elif member.issym():
        path.symlink_to(member.linkname)
    elif content := tar.extractfile(member):
        with content, path.open("wb") as file:
            if path.is_file():  # not /dev/null
                path.chmod(member.mode & 0o777)
            while piece := content.read(1 << 20):
                file.write(piece)
    else:
        raise RefusalError(f"{member.name} is not copied, as it is a device or a pipe")
