"""Measures a soak in thirds. The first fills what is retained, and the last must need no more than the second."""

import contextlib
import gc
import multiprocessing
import os
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from bench import Result
from bench._machine import CLOCK, peak_megabytes, scratch
from bench.soak._time import SkippingLoop
from sextant._tools.cli import pace_collector

MAX_GROWTH = 1.05


class Peaks(NamedTuple):
    """The most that a third has used, in MB."""

    memory: float
    disk: float


Soak = Callable[[Path, SkippingLoop], Coroutine[Any, Any, list[Peaks]]]


def _reset_peak_memory() -> None:
    Path("/proc/self/clear_refs").write_text("5")


def _disk_megabytes(directory: Path) -> float:
    size = 0
    for parent, _, names in os.walk(directory):
        for name in (".", *names):
            with contextlib.suppress(FileNotFoundError):  # it has just been deleted
                size += Path(parent, name).lstat().st_blocks * 512
    return size / 1e6


async def run_thirds(data: Path, rounds: int, seconds: float, work: Callable[[int], Awaitable[None]]) -> list[Peaks]:
    """Call ``work`` with a round's number every ``seconds``, ``rounds`` times in each third. ``data`` is on disk."""
    gc.collect()
    gc.freeze()  # as a server does once it is ready
    began, thirds = CLOCK.monotonic(), []
    for third in range(3):
        _reset_peak_memory()
        disk = 0.0
        for number in range(third * rounds, (third + 1) * rounds):
            await work(number)
            disk = max(disk, _disk_megabytes(data))
            await CLOCK.sleep(began + (number + 1) * seconds - CLOCK.monotonic())
            disk = max(disk, _disk_megabytes(data))
        memory = peak_megabytes(os.getpid())
        thirds.append(Peaks(memory, disk))
        print(
            f"third {third + 1} after {time.process_time():.0f} CPU s: {memory:.1f} MB of memory,"
            f" {disk:.1f} MB on disk, {sys.getallocatedblocks():,} objects",
            file=sys.stderr,
        )
    return thirds


def _run_here(soak: Soak) -> list[Peaks]:
    pace_collector()
    loop = SkippingLoop()
    with scratch() as root:
        return loop.run(soak(root, loop))


def levelling(soak: Soak, subject: str, how: str) -> Iterator[Result]:
    """Run a soak in a new process, and fail if its memory or disk use grows."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        _, second, last = process.submit(_run_here, soak).result()
    for name, before, after in zip(("memory", "disk use"), second, last, strict=True):
        yield Result(f"{subject}, {name}", after, "MB", how, label=f"{subject}: peak {name} in the last third")
        label = f"{subject}: growth of {name} since the second third"
        yield Result(f"{subject}, growth of {name}", after / before, "times", how, label=label)
    assert last.memory <= second.memory * MAX_GROWTH, "memory grows"
    assert last.disk <= second.disk * MAX_GROWTH, "disk use grows"
