"""Adding files and directories to a tar archive as they are, without a freeze."""

import os
import re
import stat
from collections.abc import Callable
from pathlib import Path

from sextant._cluster.capture.index import IndexedTar
from sextant._cluster.capture.members import describe, describe_hard_link
from sextant._cluster.capture.walking import Found, open_entry, walk_changing

VOLUMES = "node/volumes"
IN_VOLUMES = re.compile(rf"(nodes/[0-9]+/)?{VOLUMES}(/|$)")
"""Matches the directory of local volumes, the first node's or a further one's, and the paths in it."""


def is_volume(name: str) -> bool:
    """Whether a path in the data directory is that of a volume itself, such as ``node/volumes/pvc-1``."""
    return bool(IN_VOLUMES.fullmatch(name.rpartition("/")[0]))


def add_tree(tar: IndexedTar, source: Path, name: str, is_skipped: Callable[[Found], bool] | None = None) -> None:
    """Add a file or directory as ``name``, while another process may be writing to it.

    Below ``source``, no symbolic link is followed. Files of volumes keep their extended attributes. Directories are
    added in reverse order of names, so that a registry's tags come before its manifests, and those before its blobs.
    """
    has_xattrs = bool(IN_VOLUMES.match(name))
    hard_linked: dict[tuple[int, int, int], str] = {}
    for found in walk_changing(source.resolve(), name):  # it may be a link to a larger disk
        if is_skipped and is_skipped(found):
            continue
        try:
            if stat.S_ISREG(found.status.st_mode):
                _add_file(tar, found, hard_linked, has_xattrs=has_xattrs)
            else:
                tar.add(describe(found, has_xattrs=has_xattrs))
        except FileNotFoundError:
            continue


def _add_file(tar: IndexedTar, found: Found, hard_linked: dict[tuple[int, int, int], str], *, has_xattrs: bool) -> None:
    """Add a regular file. ``hard_linked`` has first names by device, inode and ctime, since inodes are reused."""
    file = open_entry(found.parent, found.entry)
    try:
        status = os.fstat(file)
        opened = Found(found.parent, found.entry, found.name, status)
        identity = (status.st_dev, status.st_ino, status.st_ctime_ns)
        if identity in hard_linked:
            tar.add(describe_hard_link(opened, hard_linked[identity]))
            return
        tar.add_file(describe(opened, file, has_xattrs=has_xattrs), file)
        if status.st_nlink > 1:
            hard_linked[identity] = found.name
    finally:
        os.close(file)
