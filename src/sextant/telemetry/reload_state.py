"""What outlives the component that made it when the configuration is read again: listening sockets, queues."""

from collections.abc import Callable, Hashable
from typing import Any, TypeVar

T = TypeVar("T")


class Kept:
    """Things by key, each with a count of those who use it.

    While a configuration is exchanged the new component takes what the old one still holds, so that a socket stays open and a queue
    keeps what is in it. Whoever gives a thing back last disposes of it.
    """

    def __init__(self) -> None:
        self._things: dict[Hashable, tuple[Any, int]] = {}

    def take(self, key: Hashable, make: Callable[[], T]) -> T:
        """Return what is kept under ``key``, made now if nobody has it."""
        thing, users = self._things.get(key, (None, 0))
        if not users:
            thing = make()
        self._things[key] = (thing, users + 1)
        result: T = thing
        return result

    def users(self, key: Hashable) -> int:
        """Return how many use the thing."""
        return self._things[key][1] if key in self._things else 0

    def give_back(self, key: Hashable) -> bool:
        """Return whether nobody uses the thing any more: the caller closes it."""
        thing, users = self._things[key]
        if users > 1:
            self._things[key] = (thing, users - 1)
            return False
        del self._things[key]
        return True
