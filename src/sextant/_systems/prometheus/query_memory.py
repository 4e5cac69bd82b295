"""Stops a query that would use up the memory of the machine, or of the server's cgroup.

There is no fixed limit: a query may take what is spare. A small one always runs, so that alerts work in a shortage.
"""

import math
import os
import time
from typing import Final

from sextant._shared.foundation.linux.free_memory import limit_growth, resident_bytes, spare_bytes

SMALL_BYTES: Final = 16 << 20
LOOK_SECONDS: Final = 0.01


class MemoryWatch:
    """Watches the process in which one query runs: by default, this one. A query that ends soon costs no look."""

    def __init__(self, pid: int = 0) -> None:
        self._pid = pid
        self._next_look = time.perf_counter() + LOOK_SECONDS
        self._least_resident = math.inf
        self._spare: float | None = None

    def lacks(self, size: int) -> bool:
        """Whether ``size`` more bytes do not fit, or the process has grown and nothing is spare."""
        if time.perf_counter() >= self._next_look:
            self._next_look = time.perf_counter() + LOOK_SECONDS
            self._spare = None
            if self._growth() > SMALL_BYTES and self._spare_bytes() < 0:
                return True
        return size > SMALL_BYTES and size > self._spare_bytes()

    def _growth(self) -> float:
        resident = resident_bytes(self._pid or os.getpid())
        self._least_resident = min(self._least_resident, resident)
        return resident - self._least_resident

    def _spare_bytes(self) -> float:
        if self._spare is None:
            self._spare = spare_bytes()
        return self._spare


def limit_to_spare_memory() -> None:
    """In a query's own process, make an allocation fail if it exceeds what is spare now."""
    if (spare := spare_bytes()) < math.inf:
        limit_growth(max(int(spare), SMALL_BYTES))
