"""What several groups need: a clock, scratch directories, processor time, a steady load of coroutines."""

import asyncio
import contextlib
import itertools
import os
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

from sextant._shared.foundation.clock import SystemClock

CLOCK = SystemClock()
SECONDS = 2.0
_TICKS = os.sysconf("SC_CLK_TCK")
SCALE = float(os.environ.get("SEXTANT_BENCH_SCALE") or 1)
"""What the sizes of a scenario are multiplied by."""
# A small parent, since a process inherits the peak memory of the one that starts it.
_MEASURE = """
import os, sys
_, status, usage = os.wait4(os.posix_spawnp(sys.argv[1], sys.argv[1:], os.environ), 0)
print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / 1e6)
sys.exit(os.waitstatus_to_exitcode(status))
"""


async def rate(writers: int, work: Callable[[int], Awaitable[object]]) -> float:
    """Return operations per second of ``writers`` loops, after a short warm-up."""
    numbers = itertools.count()
    done = 0

    async def repeat(until: float) -> None:
        nonlocal done
        while CLOCK.monotonic() < until:
            await work(next(numbers))
            done += 1

    async def run(seconds: float) -> None:
        until = CLOCK.monotonic() + seconds
        async with asyncio.TaskGroup() as group:
            for _ in range(writers):
                group.create_task(repeat(until))

    await run(0.2)
    done = 0
    start = CLOCK.monotonic()
    await run(SECONDS)
    return done / (CLOCK.monotonic() - start)


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    path = Path(tempfile.mkdtemp(prefix="sextant-bench-"))
    try:
        yield path
    finally:
        shutil.rmtree(path)


def command_cost(*command: str) -> list[str]:
    """Return a command line that runs ``command``, and then prints its CPU seconds and its peak memory in MB."""
    return [sys.executable, "-S", "-c", _MEASURE, *command]


def peak_megabytes(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


def cpu_of(pid: int) -> float:
    """Return the processor seconds of a process so far."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / _TICKS
