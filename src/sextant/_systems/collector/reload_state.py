"""Component state that survives a configuration reload: listening sockets, queues and read positions."""

from collections.abc import Callable, Hashable
from typing import Any


class ReloadState:
    """Reference-counted objects by key, which survive a configuration reload.

    During a reload, the new component acquires what the old one still holds, so that sockets stay open and queues keep
    their content. The last user to release an object disposes of it.
    """

    def __init__(self) -> None:
        self._things: dict[Hashable, tuple[Any, int]] = {}

    def take[T](self, key: Hashable, make: Callable[[], T]) -> T:
        """Acquire a reference to the object under ``key``, creating the object with ``make`` if it has no users."""
        thing, users = self._things.get(key, (None, 0))
        if not users:
            thing = make()
        self._things[key] = (thing, users + 1)
        result: T = thing
        return result

    def users(self, key: Hashable) -> int:
        """Return the reference count of the object under ``key``, or 0 if there is no such object."""
        return self._things[key][1] if key in self._things else 0

    def give_back(self, key: Hashable) -> bool:
        """Release a reference to the object under ``key``. Return True if it was the last: the caller must close it."""
        thing, users = self._things[key]
        if users > 1:
            self._things[key] = (thing, users - 1)
            return False
        del self._things[key]
        return True


class Handover[T]:
    """Passes a read position from a receiver to the one that replaces it, so that only one of them reads at a time.

    ``inherit`` is called with the predecessor's position when that receiver leaves.
    """

    def __init__(self, kept: ReloadState, key: Hashable, inherit: Callable[[T], None]) -> None:
        self._kept = kept
        self._key = ("handover", key)
        self._inherit = inherit
        self._line: list[Handover[T]] = []

    @property
    def is_waiting(self) -> bool:
        """Whether a predecessor is still reading."""
        return bool(self._line) and self._line[0] is not self

    def join(self) -> None:
        """Line up behind the receivers with the same key. Call it when nothing in the start can fail any more."""
        self._line = self._kept.take(self._key, list)
        self._line.append(self)

    def leave(self, position: T) -> bool:
        """Leave the line, and return whether a successor has inherited ``position``."""
        if not self._line:
            return False
        has_successor = not self.is_waiting and len(self._line) > 1
        line, self._line = self._line, []
        line.remove(self)
        self._kept.give_back(self._key)
        if has_successor:
            line[0]._inherit(position)  # noqa: SLF001 - the same class
        return has_successor
