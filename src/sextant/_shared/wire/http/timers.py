"""A timer wheel shared by many connections. The caller passes the time."""

import math
from typing import Final, Protocol

ENTRIES_PER_TURN: Final = 8
"""The maximum number of entries checked per loop iteration, since many slow peers may time out at once."""


class Timed(Protocol):
    """An object with timeouts. ``slot`` is managed by the wheel; None means not scheduled."""

    slot: int | None

    def check(self, now: float) -> float:
        """Enforce the timeouts that have expired. Returns the time of the next check, or infinity for none."""
        ...


class TimerWheel:
    """A timer wheel that checks each entry when it is due, at most one resolution late.

    Postponing a deadline is free: the entry is checked in its old slot and returns its next check time.
    """

    def __init__(self, resolution: float) -> None:
        self._resolution = resolution
        self._slots: dict[int, set[Timed]] = {}
        self._last = -(2**62)

    def schedule(self, entry: Timed, when: float) -> None:
        """Ensure that ``entry`` is checked no later than ``when``."""
        if when == math.inf:
            return
        slot = max(math.ceil(when / self._resolution), self._last + 1)
        if entry.slot is not None:
            if entry.slot <= slot:
                return
            self._slots[entry.slot].discard(entry)
        entry.slot = slot
        self._slots.setdefault(slot, set()).add(entry)

    def forget(self, entry: Timed) -> None:
        if entry.slot is not None:
            self._slots[entry.slot].discard(entry)
            entry.slot = None

    def advance(self, now: float, most: int = ENTRIES_PER_TURN) -> bool:
        """Check up to ``most`` entries that are due at ``now``; return whether more are due."""
        current = math.floor(now / self._resolution)
        self._last = max(self._last, current)
        for slot in sorted(slot for slot in self._slots if slot <= current):
            entries = self._slots[slot]
            while entries:
                if most <= 0:
                    return True
                most -= 1
                entry = entries.pop()
                entry.slot = None
                self.schedule(entry, entry.check(now))
            del self._slots[slot]
        return False
