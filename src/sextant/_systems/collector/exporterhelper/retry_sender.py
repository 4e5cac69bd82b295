"""The retry sender: sends a payload until it is accepted, permanently rejected or out of time."""

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.errors import RefusedError, ThrottledError, is_retryable
from sextant._systems.collector.exporterhelper.config import RetryConfig
from sextant._systems.collector.pdata.payload import Payload


class InterruptedSendError(RefusedError):
    """The exporter is being stopped while a payload waits for its next attempt."""


class RetrySender:
    """Calls ``push`` with retries and exponential backoff. ``stop`` interrupts the waiting."""

    def __init__(
        self,
        push: Callable[[Payload], Awaitable[int | None]],
        config: RetryConfig,
        timeout_seconds: float,
        clock: Clock,
        logger: logging.Logger,
        rng: random.Random | None = None,
    ) -> None:
        self._push = push
        self._config = config
        self._timeout = timeout_seconds or None
        self._clock = clock
        self._logger = logger
        self._rng = rng or random.Random()  # noqa: S311 - spreads load, guards no secret
        self._stopping = asyncio.Event()

    def stop(self) -> None:
        self._stopping.set()

    async def send(self, payload: Payload) -> int:
        """Send a payload, retrying until it is accepted. Return the number of items that ``push`` left out.

        Raises:
            PermanentError: it was permanently rejected.
            InterruptedSendError: the exporter is stopping, and the payload was not sent.
            RefusedError: the retries are exhausted; the original sender may try again.

        """
        config = self._config
        interval: float = config.initial_interval
        started_at = self._clock.monotonic()
        while True:
            try:
                return await self._attempt(payload)
            except Exception as error:
                if not is_retryable(error) or not config.enabled:
                    raise
                delay = interval * (1 + config.randomization_factor * self._rng.uniform(-1, 1))
                if isinstance(error, ThrottledError):
                    delay = max(delay, min(error.retry_after, config.max_interval))
                if config.max_elapsed_time and self._clock.monotonic() + delay - started_at > config.max_elapsed_time:
                    raise RefusedError(f"no more retries left: {one_sentence(error)}") from error
                if self._stopping.is_set():
                    raise InterruptedSendError(f"interrupted due to shutdown: {one_sentence(error)}") from error
                self._logger.info(
                    "Exporting failed. Will retry the request after interval.",
                    extra={"error": one_sentence(error), "interval": f"{delay:.3f}s"},
                )
                await self._wait(delay, error)
                interval = min(interval * config.multiplier, config.max_interval) if config.multiplier else interval

    async def _attempt(self, payload: Payload) -> int:
        try:
            async with timeout(self._clock, self._timeout):
                return await self._push(payload) or 0
        except TimeoutError as error:
            raise RefusedError(str(error) or f"no answer within {self._timeout or 0:g} s") from error

    async def _wait(self, seconds: float, reason: Exception) -> None:
        await first_of(self._clock.sleep(seconds), self._stopping.wait())
        if self._stopping.is_set():
            raise InterruptedSendError(f"interrupted due to shutdown: {one_sentence(reason)}") from reason
