"""The stdio of a container that belongs to one client, as that of ``compose run`` does.

Usually the pod's monitor reads a container's output into the log, and a client that attaches gets what comes after,
for as long as it keeps up. Here the runtime holds the pipes or the terminal, and nothing reads them until the client
attaches. So it gets every byte at its own pace, and nothing is logged. They do not outlast the runtime's process.
"""

import contextlib
import os
import socket
import termios
from collections.abc import Iterator
from pathlib import Path

from sextant._systems.containers.runtime.errors import InternalError
from sextant._systems.containers.runtime.monitor.process import receive_console
from sextant._systems.containers.runtime.system.descriptors import Descriptor


class DirectStreams:
    """The runtime's ends of a container's stdio: stdin, stdout and stderr, or one terminal."""

    def __init__(self) -> None:
        self.ends: list[Descriptor] = []

    @contextlib.contextmanager
    def pipes(self) -> Iterator[list[int]]:
        """Yield the container's ends, for a block that creates it."""
        stdin, stdout, stderr = os.pipe(), os.pipe(), os.pipe()
        self.ends = [Descriptor(number) for number in (stdin[1], stdout[0], stderr[0])]
        theirs = [stdin[0], stdout[1], stderr[1]]
        try:
            yield theirs
        finally:
            for number in theirs:
                os.close(number)

    @contextlib.contextmanager
    def terminal(self, console: Path, size: str) -> Iterator[list[int]]:
        """Receive the terminal that runc sends to ``console`` in the block, and give it a size such as ``80x24``."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener, Path(os.devnull).open("r+b") as null:
            listener.bind(str(console))
            listener.listen(1)
            listener.setblocking(False)
            yield [null.fileno()] * 3
            master = receive_console(listener)
        if master < 0:
            raise InternalError("the container has got no terminal")
        self.ends = [Descriptor(master)]
        columns, _, rows = size.partition("x")
        if all(number.isdecimal() and len(number) < 5 for number in (columns, rows)):
            termios.tcsetwinsize(master, (int(rows), int(columns)))

    def close(self) -> None:
        for end in self.ends:
            end.close()
