"""Tells a working process from a sleeping one by its CPU time, where there are no thread states to read."""

from contextlib import suppress
from functools import lru_cache

import psutil

from sextant._shared.foundation.clock import SystemClock

_BUSY_SHARE = 0.05
"""Of one CPU. An idle runtime's timers take less."""
_SAMPLE_SECONDS = 0.03
"""Windows counts CPU time in steps of 16 ms."""
_LISTING_SECONDS = 0.5
"""Finding descendants reads the whole table of processes."""


class _Meter:
    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._family: list[psutil.Process] = []
        self._listed_at = 0.0
        self._sampled_at = 0.0
        self._seconds: dict[int, float] = {}
        self._was_busy = False

    def is_busy(self) -> bool:
        now = SystemClock().monotonic()
        if (elapsed := now - self._sampled_at) >= _SAMPLE_SECONDS:
            if now - self._listed_at >= _LISTING_SECONDS:
                self._family = _family(self._pid)
                self._listed_at = now
            seconds = _cpu_seconds(self._family)
            used = sum(seconds.values()) - sum(self._seconds.values())
            self._was_busy = seconds.keys() != self._seconds.keys() or used > _BUSY_SHARE * elapsed
            self._seconds = seconds
            self._sampled_at = now
        return self._was_busy


_meter_of = lru_cache(maxsize=16)(_Meter)


def has_worked(pid: int) -> bool:
    """Whether a process or its descendants have computed, started or ended since the last call."""
    return _meter_of(pid).is_busy()


def _family(pid: int) -> list[psutil.Process]:
    try:
        root = psutil.Process(pid)
        return [root, *root.children(recursive=True)]
    except psutil.Error:  # it has ended
        return []


def _cpu_seconds(processes: list[psutil.Process]) -> dict[int, float]:
    seconds = {}
    for process in processes:
        with suppress(psutil.Error):  # it has ended
            times = process.cpu_times()
            seconds[process.pid] = times.user + times.system
    return seconds
