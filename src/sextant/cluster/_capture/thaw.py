"""Thawing the pods of a capture that was killed, even if their node agent is not running.

As a program, it thaws the nodes whose directories are its arguments.
"""

import contextlib
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from sextant.foundation.cgroups import CgroupTree
from sextant.node.lifecycle.freezer import Freezer


@contextlib.contextmanager
def guarded(nodes: Iterable[Path]) -> Iterator[None]:
    """Have a shell wait in a session of its own. If this process dies inside the block, it runs this program."""
    program = [sys.executable, "-P", "-m", __name__, *map(str, nodes)]
    command = ["/bin/sh", "-c", 'read -r _ || exec "$@"', "thaw", *program]
    guard = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, start_new_session=True)  # noqa: S603 - our own command
    try:
        yield
    finally:
        guard.communicate(b"\n")


if __name__ == "__main__":
    for directory in sys.argv[1:]:
        freezer = Freezer(Path(directory), CgroupTree())
        with freezer.holding():
            freezer.thaw()
