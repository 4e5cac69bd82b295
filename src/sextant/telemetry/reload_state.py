"""Component state that survives a configuration reload: listening sockets and queues."""

from collections.abc import Callable, Hashable
from typing import Any, TypeVar

T = TypeVar("T")


class ReloadState:
    """Reference-counted objects by key, which survive a configuration reload.

    During a reload, the new component acquires what the old one still holds, so that sockets stay open and queues keep
    their content. The last user to release an object disposes of it.
    """

    def __init__(self) -> None:
        self._things: dict[Hashable, tuple[Any, int]] = {}

    def take(self, key: Hashable, make: Callable[[], T]) -> T:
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
