"""Temporary directories for work that is large, mounts something, or runs other people's code."""

import errno
import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from sextant._shared.foundation.files.mountinfo import mount_of
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.platform.files import restrict_to_owner

_ON_DISK = Path("/var/tmp")  # noqa: S108 - only the parent of private files


def parent_for_large_files() -> Path:
    """Return where temporary files of any size belong: in $TMPDIR or /tmp, or in /var/tmp if /tmp is in memory."""
    usual = Path(tempfile.gettempdir())
    if sys.platform != "linux" or os.environ.get("TMPDIR") or not os.access(_ON_DISK, os.W_OK):
        return usual
    mount = mount_of(usual)
    return _ON_DISK if mount and mount.file_system == "tmpfs" else usual


@contextmanager
def work_directory(parent: Path | None = None, prefix: str | None = None) -> Iterator[str]:
    """Like ``tempfile.TemporaryDirectory``, but its deletion stops at mounts, and takes a tree of any depth."""
    top = Path(tempfile.mkdtemp(dir=parent, prefix=prefix))
    try:
        if sys.platform == "win32":
            restrict_to_owner(top)
        yield str(top)
    finally:
        try:
            remove_tree(top)
        except FileNotFoundError:
            pass
        except PermissionError:
            _make_writable(top)
            remove_tree(top)


def _make_writable(top: Path) -> None:
    """Open read-only directories, such as those of Go's module cache, to their owner."""
    top.chmod(0o700)
    pending = [top]
    while pending:
        for path in pending.pop().iterdir():
            try:
                path.rmdir()  # its error tells a directory from a link or a mount point
            except OSError as error:
                if error.errno in (errno.ENOTEMPTY, errno.EEXIST):
                    path.chmod(0o700)
                    pending.append(path)
