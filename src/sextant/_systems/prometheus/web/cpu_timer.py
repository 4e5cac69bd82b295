"""Measures the CPU time of a query cheaply enough for its frequent cancellation checks."""

import time


class CpuTimer:
    """The CPU time of the calling thread since this object was created."""

    def __init__(self) -> None:
        self._wall_start, self._cpu_start = time.perf_counter(), time.thread_time()

    def has_used(self, seconds: float) -> bool:
        # The thread's clock needs a system call, and is never ahead of the wall clock, which needs none.
        return time.perf_counter() - self._wall_start >= seconds and time.thread_time() - self._cpu_start >= seconds
