"""Runs light queries on the event loop, since handing one to a thread costs about as much as evaluating it."""

from collections.abc import Callable, Hashable
from dataclasses import replace
from typing import Final

from sextant._systems.prometheus.promql import Limits
from sextant._systems.prometheus.tsdb.core.cache import GenerationalCache
from sextant._systems.prometheus.tsdb.core.errors import NotCachedError
from sextant._systems.prometheus.web.cpu_timer import CpuTimer

LIGHT_SECONDS: Final = 0.005
"""The CPU time of a light query. One on the loop is stopped at twice this, so that few are evaluated twice."""
_REMEMBERED: Final = 1024


class _TooHeavyError(Exception):
    """A query on the event loop has used up its time."""


class LightQueries:
    """Remembers which queries were light when they last ran in a thread. A ``key`` is a query's text and size."""

    def __init__(self) -> None:
        self._is_light = GenerationalCache[bool](_REMEMBERED)

    def measure[T](self, key: Hashable, work: Callable[[Limits], T], limits: Limits) -> T:
        """Run a query in the calling thread, and note whether it is light."""
        timer = CpuTimer()
        found = work(limits)
        self._is_light.put(key, not timer.has_used(LIGHT_SECONDS), 1)
        return found

    def is_light(self, key: Hashable) -> bool:
        return bool(self._is_light.get(key))

    def attempt[T](self, key: Hashable, work: Callable[[Limits], T], limits: Limits) -> T | None:
        """Run a light query. Return None if it must run in a thread: it has become heavy, or must search the index."""
        timer = CpuTimer()

        def stop_if_heavy() -> bool:
            if timer.has_used(2 * LIGHT_SECONDS):
                raise _TooHeavyError
            return False

        try:
            found = work(replace(limits, is_canceled=stop_if_heavy))
        except _TooHeavyError, NotCachedError:
            self._is_light.put(key, False, 1)
            return None
        if timer.has_used(LIGHT_SECONDS):
            self._is_light.put(key, False, 1)
        return found
