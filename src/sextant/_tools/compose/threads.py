"""Threads that do not keep an interrupted command from ending, as an executor's would."""

import threading
from collections.abc import Callable, Iterable
from functools import partial


class Background[Result](threading.Thread):
    """Calls a function at once. ``result`` waits for it, and raises what it has raised."""

    def __init__(self, work: Callable[[], Result]) -> None:
        super().__init__(daemon=True)
        self._work = work
        self._error: Exception | None = None
        self.start()

    def run(self) -> None:
        try:
            self._result = self._work()
        except Exception as error:  # noqa: BLE001 - raised by ``result``
            self._error = error

    def result(self) -> Result:
        self.join()
        if self._error:
            raise self._error
        return self._result


def in_parallel[Item, Result](act: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    """Return the results in order. The first failure is raised after all calls have ended."""
    calls = [Background(partial(act, item)) for item in items]
    for call in calls:
        call.join()
    return [call.result() for call in calls]
