"""Publishing container events to subscribers."""

from collections.abc import Callable
from typing import Any

type Listener = Callable[[dict[str, Any], Any], None]


class EventHub:
    """Publishes container events to listeners, synchronously and in order, with the sandbox or container concerned."""

    def __init__(self) -> None:
        self._listeners: list[Listener] = []

    def publish(self, event: dict[str, Any], item: Any) -> None:
        for listener in list(self._listeners):
            listener(event, item)

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        """Add a listener and return a function that unsubscribes it."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)
