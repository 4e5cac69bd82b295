"""The gate that keeps a runtime from starting containers while its node is being shut down."""

import os
import select

from sextant._shared.foundation.syscalls import pidfd_open


class ShutdownGate:
    """Closed while a process that has asked for it lives, so a shutdown that fails or is killed reopens the node."""

    def __init__(self) -> None:
        self._pidfds = select.poll()
        self._holders = 0

    def close(self, pid: int) -> None:
        """Close the gate until the process ``pid`` exits."""
        self._pidfds.register(pidfd_open(pid), select.POLLIN)
        self._holders += 1

    @property
    def is_closed(self) -> bool:
        for pidfd, _ in self._pidfds.poll(0):
            self._pidfds.unregister(pidfd)
            os.close(pidfd)
            self._holders -= 1
        return self._holders > 0
