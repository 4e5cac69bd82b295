"""Component lifecycle: start in dependency order and stop in reverse order, also after failures."""

import asyncio
import logging
from collections.abc import AsyncIterator, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager
from graphlib import CycleError, TopologicalSorter
from types import TracebackType
from typing import Any, Self

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.component import Component, Status
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import SextantError, flatten, one_sentence

STOP_SECONDS = 15.0


class LifecycleError(SextantError):
    """A component's dependency is missing, or the dependencies form a cycle."""


class StopTimeoutError(SextantError):
    """A component did not stop within its deadline and was abandoned."""


class Lifecycle:
    """The statuses of running components, as ``name -> (status, reason)``."""

    def __init__(self) -> None:
        self.statuses: dict[str, tuple[Status, str]] = {}

    @property
    def is_ready(self) -> bool:
        return all(status is Status.READY for status, _ in self.statuses.values())


class _Crash:
    """Propagates the first background task failure by cancelling, once, the task that entered ``running``."""

    def __init__(self) -> None:
        self._task = asyncio.current_task()
        self._is_cancelled = False
        self._is_closed = False
        self.errors: list[BaseException] = []

    def record(self, error: BaseException) -> None:
        self.errors.append(error)
        if self._task is not None and not self._is_cancelled and not self._is_closed:
            self._is_cancelled = self._task.cancel()

    def close(self) -> bool:
        """Stop cancelling the task on failures; later failures are only recorded.

        Return whether this object caused the task's pending cancellation.
        """
        self._is_closed = True
        return self._is_cancelled and self._task is not None and self._task.uncancel() == 0


class _Host:
    def __init__(self, name: str, clock: Clock, crash: _Crash, lifecycle: Lifecycle) -> None:
        self._name = name
        self._clock = clock
        self._lifecycle = lifecycle
        self._logger = logging.getLogger(f"sextant.{name}")
        self.tasks = TaskSet(crash.record)

    @property
    def clock(self) -> Clock:
        return self._clock

    @property
    def logger(self) -> logging.Logger:
        return self._logger

    def spawn(self, coro: Coroutine[Any, Any, None], *, name: str) -> None:
        self.tasks.spawn(coro, name=f"{self._name}.{name}")

    def report(self, status: Status, reason: str = "") -> None:
        self._lifecycle.statuses[self._name] = (status, reason)
        self._logger.debug("status changed", extra={"status": status.value, "reason": reason})


def start_order(components: Mapping[str, Component], requires: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the component names in a stable topological order. ``requires`` lists what must start before each."""
    for name, needed in requires.items():
        for other in (name, *needed):
            if other not in components:
                raise LifecycleError(
                    f"component {name!r} requires unknown component {other!r} (valid values: {list(components)})"
                )
    try:
        return list(TopologicalSorter({name: requires.get(name, ()) for name in components}).static_order())
    except CycleError as exc:
        raise LifecycleError(f"components require each other: {' -> '.join(exc.args[1])}") from exc


@asynccontextmanager
async def running(
    components: Mapping[str, Component],
    requires: Mapping[str, Sequence[str]] | None = None,
    *,
    clock: Clock | None = None,
    stop_seconds: float = STOP_SECONDS,
) -> AsyncIterator[Lifecycle]:
    """Start the components on entry and stop them in reverse order on exit.

    If one fails to start, those already started are stopped. An exception in a spawned task cancels the block and is
    raised on exit. Each component has ``stop_seconds`` to stop, even after cancellation. Multiple errors are raised as
    an exception group.
    """
    order = start_order(components, requires or {})
    lifecycle = Lifecycle()
    crash = _Crash()
    started: list[tuple[str, Component, _Host]] = []
    errors: list[BaseException] = []
    try:
        for name in order:
            host = _Host(name, clock or SystemClock(), crash, lifecycle)
            started.append((name, components[name], host))
            host.report(Status.STARTING)
            await components[name].start(host)
            if lifecycle.statuses[name][0] is Status.STARTING:
                host.report(Status.READY)
        yield lifecycle
    except BaseException as exc:  # noqa: BLE001 - raised again below, after the stop
        errors.append(exc)
    is_own = crash.close()
    errors += await _uninterrupted(_stop_all(started, stop_seconds))
    _raise(errors, crash.errors, is_own=is_own)


def _raise(errors: list[BaseException], crashes: list[BaseException], *, is_own: bool) -> None:
    if is_own:
        errors = [error for error in errors if not isinstance(error, asyncio.CancelledError)]
    everything = list(dict.fromkeys([*errors, *crashes]))
    if not everything:
        return
    if len(everything) == 1:
        raise everything[0]
    cancelled = next((error for error in everything if isinstance(error, asyncio.CancelledError)), None)
    if cancelled is not None:
        logging.getLogger("sextant.lifecycle").error(
            "errors while being cancelled: %s", one_sentence(BaseExceptionGroup("errors", everything))
        )
        raise cancelled
    raise BaseExceptionGroup("several components failed", [leaf for error in everything for leaf in flatten(error)])


async def _uninterrupted(work: Coroutine[Any, Any, list[BaseException]]) -> list[BaseException]:
    """Run ``work`` shielded from cancellation, and return the errors, including any cancellation."""
    task = asyncio.get_running_loop().create_task(work, name="lifecycle.stop")
    cancelled: list[BaseException] = []
    while not task.done():
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError as exc:
            cancelled = [exc]
    return [*task.result(), *cancelled]


async def _stop_all(started: list[tuple[str, Component, _Host]], stop_seconds: float) -> list[BaseException]:
    errors: list[BaseException] = []
    for name, component, host in reversed(started):
        host.report(Status.STOPPING)
        try:
            async with asyncio.timeout(stop_seconds):
                await component.stop()
                await host.tasks.cancel()
        except TimeoutError:
            errors.append(StopTimeoutError(f"component {name!r} did not stop within {stop_seconds:g} s"))
        except Exception as exc:  # noqa: BLE001 - collected and raised by the caller; the others must still be stopped
            errors.append(exc)
            await host.tasks.cancel()
        host.report(Status.STOPPED)
    return errors


class StandaloneHost:
    """A ``Host`` for running one component in tests and small programs.

    An exception in a spawned task cancels the block and is raised on exit. Leaving the block cancels the tasks.
    """

    def __init__(self, name: str, clock: Clock | None = None) -> None:
        self._name = name
        self._clock = clock or SystemClock()
        self._lifecycle = Lifecycle()
        self._crash: _Crash | None = None
        self._host: _Host | None = None

    @property
    def clock(self) -> Clock:
        return self._clock

    @property
    def logger(self) -> logging.Logger:
        return self._entered().logger

    @property
    def statuses(self) -> Mapping[str, tuple[Status, str]]:
        return self._lifecycle.statuses

    def spawn(self, coro: Coroutine[Any, Any, None], *, name: str) -> None:
        self._entered().spawn(coro, name=name)

    def report(self, status: Status, reason: str = "") -> None:
        self._entered().report(status, reason)

    async def __aenter__(self) -> Self:
        self._crash = _Crash()
        self._host = _Host(self._name, self._clock, self._crash, self._lifecycle)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._crash is not None
        is_own = self._crash.close()
        await self._entered().tasks.cancel()
        crashes = self._crash.errors
        if crashes or (is_own and isinstance(error, asyncio.CancelledError)):
            _raise([error] if error is not None else [], crashes, is_own=is_own)

    def _entered(self) -> _Host:
        if self._host is None:
            raise RuntimeError(f"host {self._name!r} is used outside its 'async with' block")
        return self._host
