"""The lock that lets one snapshot command at a time work on a cluster, and keeps its systems from starting.

The backup of a stopped cluster holds it too.
"""

import contextlib
import fcntl
import os
from collections.abc import Iterator

from sextant._cluster.layout import Layout
from sextant._shared.foundation.files.atomic import make_dir
from sextant._shared.foundation.reporting import report_progress


@contextlib.contextmanager
def locked(layout: Layout, *, waits: bool = True) -> Iterator[None]:
    """Wait for the lock, or else raise ``BlockingIOError``. It is on a directory, so a full disk has it too."""
    make_dir(layout.run)
    descriptor = os.open(layout.run, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if not waits:
                raise
            with contextlib.suppress(OSError):  # standard error may be a file on a full disk
                report_progress("waiting for a snapshot or backup command to end")
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
