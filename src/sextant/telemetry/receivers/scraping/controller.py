"""The scraper controller, which scrapes at an interval and forwards the metrics."""

from collections.abc import Awaitable, Callable

from sextant.foundation.clock import timeout
from sextant.foundation.component import Host
from sextant.foundation.errors import SextantError, one_sentence
from sextant.foundation.tasks import TaskSet
from sextant.telemetry.component import Consumer, Payload, Settings, Signal
from sextant.telemetry.receivers.obsreport import ReceiverCounters
from sextant.telemetry.receivers.scraping.settings import IntervalConfig

Scrape = Callable[[], Awaitable[Payload | None]]


class ScrapeError(SextantError):
    """A scrape failed, fully or partly."""


class Controller:
    """Calls ``scrape`` at the collection interval, never concurrently."""

    def __init__(self, config: IntervalConfig, settings: Settings, next_: Consumer, scrape: Scrape) -> None:
        self._interval = config
        self._settings = settings
        self._next = next_
        self._scrape = scrape
        self._counters = ReceiverCounters(settings.meter, Signal.METRICS, "")
        self._tasks = TaskSet(self._on_failure)

    async def start(self, host: Host) -> None:
        del host
        self._tasks.spawn(self._run(), name=f"{self._settings.id} scrapes")

    async def stop(self) -> None:
        await self._tasks.cancel()

    async def _run(self) -> None:
        clock = self._settings.clock
        await clock.sleep(self._interval.initial_delay)
        while True:
            begin = clock.monotonic()
            await self.scrape()
            passed = clock.monotonic() - begin
            await clock.sleep(max(0.0, self._interval.collection_interval - passed))

    async def scrape(self) -> None:
        """Scrape once. Errors are logged, and the next interval tries again."""
        try:
            async with timeout(self._settings.clock, self._interval.timeout or None):
                payload = await self._scrape()
        except (SextantError, OSError, ValueError) as error:
            self._settings.logger.error("Error scraping metrics", extra={"error": one_sentence(error)})  # noqa: TRY400
            return
        count = payload.item_count if payload is not None else 0
        if payload is None or not count:
            return
        try:
            await self._next.consume(payload)
        except (SextantError, OSError) as error:
            self._counters.refused.add(count)
            self._settings.logger.warning("Measured metrics were refused", extra={"error": one_sentence(error)})
        else:
            self._counters.accepted.add(count)

    def _on_failure(self, error: BaseException) -> None:
        self._settings.logger.error("%s", one_sentence(error), exc_info=error)
