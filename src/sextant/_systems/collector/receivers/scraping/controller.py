"""The scraper controller, which scrapes at an interval and forwards the data."""

from collections.abc import Awaitable, Callable

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._systems.collector.component import Consumer, Duration, Payload, Settings, Signal
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.scraping.settings import IntervalConfig

type Scrape = Callable[[], Awaitable[Payload | None]]


class ScrapeError(SextantError):
    """A scrape failed, fully or partly."""


class Controller:
    """Calls ``scrape`` at the collection interval, never concurrently. A failure costs that one scrape."""

    def __init__(
        self,
        config: IntervalConfig,
        settings: Settings,
        next_: Consumer,
        scrape: Scrape,
        signal: Signal | None = Signal.METRICS,
    ) -> None:
        self._interval = config
        self._settings = settings
        self._next = next_
        self._scrape = scrape
        if signal is not None:
            ReceiverCounters(settings.meter, signal, "")  # shown at zero until the first scrape
        self._tasks = TaskSet(self._on_failure)

    async def start(self, host: Host) -> None:
        del host
        self._tasks.spawn(self._run(), name=f"{self._settings.id} scrapes")

    async def stop(self) -> None:
        await self._tasks.cancel()

    async def _run(self) -> None:
        await self._settings.clock.sleep(self._interval.initial_delay)
        async for attempt in every(
            self._interval.collection_interval,
            "scrape of a receiver",
            self._settings.clock,
            self._settings.logger,
            first_after=0,
            is_fixed_rate=True,
        ):
            with attempt:
                await self.scrape()

    async def scrape(self) -> None:
        """Scrape once. Errors are logged, and the next interval tries again."""
        try:
            async with timeout(self._settings.clock, self._interval.timeout or None):
                payload = await self._scrape()
        except (SextantError, OSError, ValueError) as error:
            self._settings.logger.error("Error scraping metrics", extra={"error": one_sentence(error)})  # noqa: TRY400
            return
        except Exception:
            self._settings.logger.exception("Collection failed")
            return
        if payload is not None:
            counters = ReceiverCounters(self._settings.meter, payload.signal, "", self._settings.logger)
            await counters.deliver(self._next, payload, "The pipeline refused the scraped data")

    def _on_failure(self, error: BaseException) -> None:
        self._settings.logger.error("%s", one_sentence(error), exc_info=error)


class PollingReceiver(Controller):
    """A base class for receivers of any signal: calls ``collect`` at the start and then every ``interval`` seconds."""

    def __init__(self, settings: Settings, next_: Consumer, interval: float) -> None:
        config = IntervalConfig(collection_interval=Duration(interval), initial_delay=Duration(0))
        super().__init__(config, settings, next_, self.collect, None)
        self.settings = settings

    async def collect(self) -> Payload | None:
        """Return the data of this interval, if there is any. Run blocking work with ``asyncio.to_thread``."""
        raise NotImplementedError
