"""Lifelines: pipes by which Linux signals a process when another has ended, in whatever way, without a helper process.

The other process holds the pipe's only writing end, and writes nothing. On other systems a lifeline has no effect.
"""

import contextlib
import os
import sys
from collections.abc import Iterator

if sys.platform == "linux":
    import fcntl


def arm(reader: int, target: int, number: int) -> None:
    """Have the signal sent once the writer is gone. As for ``kill``, a negative ``target`` is a process group."""
    if sys.platform == "linux":
        fcntl.fcntl(reader, fcntl.F_SETOWN, target)
        fcntl.fcntl(reader, fcntl.F_SETSIG, number)
        fcntl.fcntl(reader, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)


@contextlib.contextmanager
def lifeline() -> Iterator[int]:
    """Yield the reading end of a lifeline to this process, for a child to inherit. The block's end sends no signal."""
    reader, writer = os.pipe()
    try:
        yield reader
    finally:
        if sys.platform == "linux":
            fcntl.fcntl(reader, fcntl.F_SETFL, 0)
        os.close(reader)
        os.close(writer)
