"""The host of a collector component: its background tasks and status reporting."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Component, Status
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.slicing import orphans_of

STOP_SECONDS: Final = 10.0


@dataclass(slots=True)
class StatusBoard:
    """The reported status of each component, by ``(kind, id)``, with the time of the last change."""

    clock: Clock
    statuses: dict[tuple[str, str], tuple[Status, str, float]] = field(default_factory=dict)
    on_change: Callable[[], None] | None = None

    def report(self, key: tuple[str, str], status: Status, reason: str = "") -> None:
        self.statuses[key] = (status, reason, self.clock.now())
        if self.on_change is not None:
            self.on_change()


class ComponentHost:
    """The host of one component. ``on_crash`` is called when one of its tasks fails."""

    def __init__(
        self,
        key: tuple[str, str],
        board: StatusBoard,
        logger: logging.Logger,
        on_crash: Callable[[BaseException], None],
    ) -> None:
        self._key = key
        self._board = board
        self._logger = logger
        self._tasks = TaskSet(on_crash)

    @property
    def clock(self) -> Clock:
        return self._board.clock

    @property
    def logger(self) -> logging.Logger:
        return self._logger

    def spawn(self, coro: Coroutine[Any, Any, None], *, name: str) -> None:
        self._tasks.spawn(coro, name=f"{' '.join(self._key)}: {name}")

    def report(self, status: Status, reason: str = "") -> None:
        self._board.report(self._key, status, reason)

    async def start(self, component: Component) -> None:
        """Start the component. If that raises, its tasks are cancelled."""
        self.report(Status.STARTING)
        try:
            await component.start(self)
        except BaseException:
            await self._tasks.cancel()
            self.report(Status.STOPPED, "failed to start")
            raise
        if self._board.statuses[self._key][0] is Status.STARTING:
            self.report(Status.READY)

    async def stop(self, component: Component, errors: list[Exception]) -> None:
        """Stop the component within ``STOP_SECONDS``, and append any failure to ``errors``."""
        self.report(Status.STOPPING)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + STOP_SECONDS
        try:
            async with asyncio.timeout_at(deadline):
                await component.stop()
        except TimeoutError:
            errors.append(TimeoutError(f"{' '.join(self._key)} did not stop within {STOP_SECONDS:g} s"))
        except Exception as error:  # noqa: BLE001 - the others must be stopped all the same
            self._logger.error("failed to stop: %s", one_sentence(error))  # noqa: TRY400 - told in one sentence
            errors.append(error)
        await self._tasks.cancel()
        if orphans := orphans_of(component):
            await orphans.finish(deadline - loop.time())
        self.report(Status.STOPPED)
