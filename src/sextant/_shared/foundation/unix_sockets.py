"""Addresses for Unix sockets whose paths may exceed the kernel's limit: 107 bytes on Linux, 103 on macOS."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_MAX_PATH_BYTES = 103


@contextmanager
def short_address(path: Path) -> Iterator[str]:
    """Yield an address of the socket at ``path`` for ``bind`` or ``connect``, however deep its directory is.

    Without Linux's /proc, a long path is reached through a symbolic link in /tmp.
    """
    if sys.platform == "linux" and Path("/proc/self/fd").exists():
        directory = os.open(path.parent, os.O_PATH | os.O_DIRECTORY)
        try:
            yield f"/proc/self/fd/{directory}/{path.name}"
        finally:
            os.close(directory)
    elif len(bytes(path)) <= _MAX_PATH_BYTES:
        yield str(path)
    else:
        link = Path("/tmp", f"sextant-{os.urandom(8).hex()}")  # noqa: S108 - $TMPDIR may be the long one
        link.symlink_to(path.parent.absolute())
        try:
            yield str(link / path.name)
        finally:
            link.unlink()
