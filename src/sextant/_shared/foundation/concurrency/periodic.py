"""Periodic tasks: the one timer loop of all systems, and so one policy for a round that fails.

A task keeps its own loop body and local variables, and leaves the waiting and the failures to ``every``::

    async for attempt in every(SWEEP_SECONDS, "session expiry", clock, logger):
        with attempt:
            await sessions.end_expired()

An exception in the ``with`` block ends only that round. It is counted and logged, and the next round comes as usual.
The loop runs until it is cancelled or left, or until a round raises an exception that the task declared ``fatal``.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from dataclasses import dataclass
from types import TracebackType
from typing import Final, Self

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.errors import flatten, one_sentence
from sextant._shared.foundation.exposition import FAILED_ROUNDS

LOG_WINDOW_SECONDS: Final = 300.0
"""Within this time, a task logs the same error only once."""
ERRORS_PER_WINDOW: Final = 5
"""Within that time, a task logs at most this many different errors."""

type Seconds = float | Callable[[], float]
"""The length of a pause, or a function that is asked for it before each pause and must not raise."""
type ErrorTypes = type[Exception] | tuple[type[Exception], ...]


def every(
    seconds: Seconds,
    name: str,
    clock: Clock,
    logger: logging.Logger,
    *,
    first_after: float | None = None,
    retry_after: Seconds | None = None,
    is_fixed_rate: bool = False,
    wake: asyncio.Event | None = None,
    fatal: ErrorTypes = (),
    foreseen: ErrorTypes = (),
    complaint: str = "",
    level: int = logging.WARNING,
) -> Rounds:
    """Return the rounds of a periodic task, for ``async for``. The body of the loop belongs in ``with attempt:``.

    Args:
        seconds: The pause between the end of one round and the start of the next.
        name: The task's label in the metric. It must not come from a user's data, which has no bound.
        clock: The clock that times the pauses.
        logger: The logger of the task's component.
        first_after: The pause before the first round, if it is not ``seconds``. With 0, that round starts at once.
        retry_after: The pause after a failed round, if it is not ``seconds``.
        is_fixed_rate: Whether a pause counts from the start of the last round. Missed rounds are not made up for.
        wake: An event that ends a pause early. The task clears it.
        fatal: The exceptions that end the task. They reach the caller unchanged.
        foreseen: The exceptions that are no programming errors, besides ``OSError`` and Sextant's own types.
        complaint: What the log says of a failed round, before the error. By default it says that the task failed.
        level: The log level of a foreseen error. A programming error is always logged as an error, with a traceback.

    """
    schedule = _Schedule(seconds, first_after, retry_after, is_fixed_rate, wake)
    policy = _FailurePolicy(fatal, foreseen, complaint or f"{name} failed", level)
    return Rounds(schedule, clock, Attempt(name, clock, logger, policy))


@dataclass(frozen=True, slots=True)
class _Schedule:
    seconds: Seconds
    first_after: float | None
    retry_after: Seconds | None
    is_fixed_rate: bool
    wake: asyncio.Event | None


@dataclass(frozen=True, slots=True)
class _FailurePolicy:
    fatal: ErrorTypes
    foreseen: ErrorTypes
    complaint: str
    level: int

    def is_foreseen(self, error: BaseException) -> bool:
        """Whether the error's message says all, so that the log needs no traceback."""
        is_own = type(error).__module__.startswith("sextant.")
        return is_own or isinstance(error, (OSError, self.foreseen))


class Rounds:
    """An endless asynchronous iterator, each step of which waits until the next round is due."""

    def __init__(self, schedule: _Schedule, clock: Clock, attempt: Attempt) -> None:
        self._schedule = schedule
        self._clock = clock
        self._attempt = attempt
        self._is_first = True
        self._last_start = 0.0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Attempt:
        schedule = self._schedule
        if not self._is_first or schedule.first_after != 0:
            await self._wait(self._next_pause())
        self._is_first = False
        if schedule.is_fixed_rate:
            self._last_start = self._clock.monotonic()
        return self._attempt

    def _next_pause(self) -> float:
        schedule = self._schedule
        if self._is_first:
            return _length(schedule.seconds) if schedule.first_after is None else schedule.first_after
        if self._attempt.has_failed and schedule.retry_after is not None:
            return _length(schedule.retry_after)
        if schedule.is_fixed_rate:
            passed = self._clock.monotonic() - self._last_start
            return max(_length(schedule.seconds) - passed, 0.0)
        return _length(schedule.seconds)

    async def _wait(self, seconds: float) -> None:
        wake = self._schedule.wake
        if wake is None:
            await self._clock.sleep(seconds)
        elif wake.is_set():
            await self._clock.sleep(0)  # a round that wakes itself must not keep the event loop from other work
        else:
            with contextlib.suppress(TimeoutError):
                async with timeout(self._clock, seconds):
                    await wake.wait()


class Attempt:
    """The context manager around each round of one task. It counts and logs an exception, and then suppresses it."""

    def __init__(self, name: str, clock: Clock, logger: logging.Logger, policy: _FailurePolicy) -> None:
        self._name = name
        self._clock = clock
        self._logger = logger
        self._policy = policy
        self._logged: set[str] = set()
        self._window_end = 0.0
        self.has_failed = False
        """Whether the last round that ended has failed."""
        FAILED_ROUNDS.setdefault(name, 0)

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        self.has_failed = isinstance(error, Exception)
        if not isinstance(error, Exception):  # a success, a cancellation, or the end of the process
            return False
        FAILED_ROUNDS[self._name] += 1
        if any(isinstance(leaf, self._policy.fatal) for leaf in flatten(error)):
            return False
        self._log(error)
        return True

    def _log(self, error: Exception) -> None:
        now = self._clock.monotonic()
        if not self._logged or now >= self._window_end:
            self._logged.clear()
            self._window_end = now + LOG_WINDOW_SECONDS
        text = one_sentence(error)
        if text in self._logged or len(self._logged) >= ERRORS_PER_WINDOW:
            return
        self._logged.add(text)
        if all(map(self._policy.is_foreseen, flatten(error))):
            self._logger.log(self._policy.level, "%s: %s", self._policy.complaint, text)
        else:
            self._logger.error("%s: %s", self._policy.complaint, text, exc_info=error)


def _length(seconds: Seconds) -> float:
    return seconds() if callable(seconds) else seconds
