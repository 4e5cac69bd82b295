"""The component interface, which every long-running service implements."""

import logging
from collections.abc import Coroutine
from enum import Enum
from typing import Any, Protocol

from sextant._shared.foundation.clock import Clock


class Status(Enum):
    """A component's self-reported status."""

    STARTING = "starting"
    READY = "ready"
    DEGRADED = "degraded"
    STOPPING = "stopping"
    STOPPED = "stopped"


class Host(Protocol):
    """The interface through which a running component uses its process, such as spawning tasks.

    Deliberately narrow: it is not a service locator.
    """

    @property
    def clock(self) -> Clock: ...

    @property
    def logger(self) -> logging.Logger: ...

    def spawn(self, coro: Coroutine[Any, Any, None], *, name: str) -> None:
        """Run ``coro`` in the component's task group, which is cancelled and awaited when the component stops.

        An exception shuts the process down gracefully, unless the task is wrapped in ``tasks.guard``.
        """
        ...

    def report(self, status: Status, reason: str = "") -> None: ...


class Component(Protocol):
    """A service that is started once and stopped once.

    ``start`` returns when it is ready to serve, or raises and leaves nothing running. ``stop`` is idempotent, safe
    before ``start`` and bounded in time, and flushes accepted work.
    """

    async def start(self, host: Host) -> None: ...

    async def stop(self) -> None: ...
