"""Lets a server suspend the functions that walk a large object. This module is compiled.

Each loop over an object's fields or items calls ``count_step``. That does nothing unless the caller of the walk has set
``AFTER_STEPS``, so only a caller that expects it is ever suspended.
"""

import heapq
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

AFTER_STEPS: Final[ContextVar[Callable[[], None] | None]] = ContextVar("after_steps", default=None)
"""Called after every ``STEPS`` steps."""
STEPS: Final = 128
_SORTED_AT_ONCE: Final = 4096


class _Countdown:
    def __init__(self) -> None:
        self.left = STEPS


_COUNTDOWN: Final = _Countdown()


def count_step() -> None:
    """Count some microseconds of work."""
    _COUNTDOWN.left -= 1
    if _COUNTDOWN.left <= 0:
        _COUNTDOWN.left = STEPS
        after_steps = AFTER_STEPS.get()
        if after_steps is not None:
            after_steps()


def sorted_keys(fields: dict[str, Any]) -> list[str]:
    """Return ``sorted(fields)``. A walk that can be suspended sorts many keys in runs, and merges those."""
    after_steps = AFTER_STEPS.get() if len(fields) > _SORTED_AT_ONCE else None
    if after_steps is None:
        return sorted(fields)
    keys = list(fields)
    runs = []
    for start in range(0, len(keys), _SORTED_AT_ONCE):
        after_steps()
        runs.append(sorted(keys[start : start + _SORTED_AT_ONCE]))
    merged = []
    for key in heapq.merge(*runs):
        count_step()
        merged.append(key)
    return merged
