"""Adding files and directories to a tar archive as they are, without a freeze."""

import contextlib
import os
import re
import tarfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from sextant._cluster.capture import xattrs
from sextant._cluster.capture.walking import LeftOut, open_entry, walk_changing
from sextant._cluster.sparse_tar import add_file

VOLUMES = "node/volumes"
IN_VOLUMES = re.compile(rf"(nodes/[0-9]+/)?{VOLUMES}(/|$)")
"""Matches the directory of local volumes, the first node's or a further one's, and the paths in it."""


def is_volume(name: str) -> bool:
    """Whether a path in the data directory is that of a volume itself, such as ``node/volumes/pvc-1``."""
    return bool(IN_VOLUMES.fullmatch(name.rpartition("/")[0]))


def add_tree(tar: tarfile.TarFile, source: Path, name: str, left_out: LeftOut | None = None) -> None:
    """Add a file or directory as ``name``, without holes. Files of volumes keep their extended attributes."""
    source = source.resolve()  # it may be a link to a larger disk
    add_changing(tar, source, name, partial(_with_xattrs, source, name) if IN_VOLUMES.match(name) else None, left_out)


def _with_xattrs(volumes: Path, name: str, member: tarfile.TarInfo) -> tarfile.TarInfo:
    if not member.islnk():  # the file's first name has them
        member.pax_headers = xattrs.records_of(volumes / Path(member.name).relative_to(name))
    return member


def add_changing(
    tar: tarfile.TarFile,
    path: Path,
    name: str,
    adjust: Callable[[tarfile.TarInfo], tarfile.TarInfo] | None,
    left_out: LeftOut | None = None,
) -> None:
    """Add the tree at ``path`` to a tar archive as ``name``, while another process may be writing to it.

    ``adjust``, if given, transforms each member's header. Symlinks are never followed, even if they appear during the
    walk. Entries are added in reverse name order, so that a registry's tags come before its manifests, and those before
    its blobs. Holes in files take no room.
    """
    archived: dict[tuple[int, int, int], str] = {}
    for found in walk_changing(path, name):
        if not (left_out and left_out(found)):
            _add_entry(tar, found.parent, found.entry, found.name, adjust or (lambda header: header), archived)


def _add_entry(
    tar: tarfile.TarFile,
    parent: int,
    entry: str,
    name: str,
    adjust: Callable[[tarfile.TarInfo], tarfile.TarInfo],
    archived: dict[tuple[int, int, int], str],
) -> None:
    """Add an entry of the directory ``parent``.

    ``archived`` names the hard-linked files by device, inode and ctime. tarfile's own table of hard links is not used:
    it also holds files that vanished before they were read, and inode numbers that have been reused since.
    """
    with contextlib.suppress(FileNotFoundError), contextlib.ExitStack() as stack:
        member: tarfile.TarInfo | None = tar.gettarinfo(f"/proc/self/fd/{parent}/{entry}", name)
        if member is None:  # a socket
            return
        if not (member.isreg() or member.islnk()):
            tar.addfile(adjust(member))
            return
        descriptor = open_entry(parent, entry)
        stack.callback(os.close, descriptor)
        status = os.fstat(descriptor)
        identity = (status.st_dev, status.st_ino, status.st_ctime_ns)
        if identity in archived:
            member.type, member.linkname, member.size = tarfile.LNKTYPE, archived[identity], 0
            tar.addfile(adjust(member))
            return
        member.type, member.linkname, member.size = tarfile.REGTYPE, "", status.st_size
        add_file(tar, adjust(member), descriptor)
        if status.st_nlink > 1:
            archived[identity] = name
