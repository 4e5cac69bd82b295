"""The ``prometheus`` receiver: a scrape manager whose batches go into a pipeline."""

from collections import deque
from collections.abc import Mapping
from functools import partial
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.promlib.model.batch import Batch, Metadata
from sextant._shared.promlib.model.labels import Labels
from sextant._shared.promlib.scrape.loop import Options
from sextant._shared.promlib.scrape.manager import ScrapeManager
from sextant._systems.collector.component import Consumer, Settings, Signal
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.prometheus.config import PrometheusReceiverConfig, jobs_of, part_of
from sextant._systems.collector.receivers.prometheus.conversion import Conversion
from sextant._systems.collector.receivers.prometheus.target_allocator import TargetAllocatorClient
from sextant._systems.collector.slicing import Sliced

MAX_WAITING: Final = 3
"""Maximum pending batches per target. Beyond it, scrapes fail."""


class PrometheusReceiver(Sliced):
    """The ``prometheus`` receiver, which is the ``Sink`` of its own scrape manager."""

    def __init__(self, config: PrometheusReceiverConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        self._config = config
        self._settings = settings
        self._next = next_[Signal.METRICS]
        self._counters = ReceiverCounters(settings.meter, Signal.METRICS, "http", settings.logger)
        self._part = part_of(config.config or {})
        self._external = dict(self._part.global_.external_labels)
        self._manager = ScrapeManager(self, options=Options(start_times=True))
        self._tasks = TaskSet(self._on_failure)
        self._allocation: TargetAllocatorClient | None = None
        allocator = config.target_allocator
        if allocator is not None and (keys := allocator.changed("auth", "cookies", "proxy_url")):
            raise ValueError(f"these keys of 'target_allocator' are not supported: {', '.join(keys)}")

    async def start(self, host: Host) -> None:
        self._manager.apply(jobs_of(self._part), self._external)
        self._tasks.spawn(self._scrape(host), name="begin of scrapes")

    async def _scrape(self, host: Host) -> None:
        await self._settings.clock.sleep(self._config.initial_scrape_offset)
        await self._manager.start(host)
        if self._config.target_allocator is not None:
            self._allocation = TargetAllocatorClient(self._config, self._manager, self._settings)
            await self._allocation.run(host)

    async def stop(self) -> None:
        await self._manager.stop()
        await self._tasks.cancel()
        if self._allocation is not None:
            await self._allocation.close()

    def target(self, labels: Labels) -> TargetAppender:
        """Return the appender that receives the scraped samples of the target with these labels."""
        conversion = Conversion(
            dict(labels),
            self._external,
            lambda: self._discovered(labels),
            trims_suffixes=self._config.trim_metric_suffixes,
        )
        return TargetAppender(self, conversion)

    def spawn(self, writer: TargetAppender) -> None:
        """Start a task that delivers a writer's pending batches."""
        self._tasks.spawn(writer.deliver(), name="scraped metrics")

    async def consume(self, conversion: Conversion, batch: Batch) -> None:
        """Send one batch to the pipeline. Refused data is not retried, because the next scrape brings newer values."""
        if len(batch.series) + len(batch.vanished) > self._items_at_once():
            await self._see_through(self._deliver(conversion, batch, is_long=True))
        else:
            await self._deliver(conversion, batch, is_long=False)

    async def _deliver(self, conversion: Conversion, batch: Batch, *, is_long: bool) -> None:
        payload = await self._run_stateless(partial(conversion.payload, batch), is_long=is_long)
        await self._counters.deliver(self._outlet(self._next), payload, "Scraped metrics were refused")

    def _discovered(self, labels: Labels) -> Mapping[str, str]:
        for pool in self._manager.pools.values():
            if (discovered := pool.discovered(labels)) is not None:
                return discovered
        return {}

    def _on_failure(self, error: BaseException) -> None:
        self._settings.logger.error("%s", one_sentence(error), exc_info=error)


class TargetAppender:
    """The appender of one target. It forwards batches in order, once their metadata has arrived."""

    def __init__(self, receiver: PrometheusReceiver, conversion: Conversion) -> None:
        self._receiver = receiver
        self._conversion = conversion
        self._waiting: deque[Batch] = deque()
        self._is_delivering = False

    def write(self, batch: Batch) -> int:
        if len(self._waiting) >= MAX_WAITING:
            raise OSError("the pipeline is slower than the scrapes")
        self._waiting.append(batch)
        if not self._is_delivering:
            self._is_delivering = True
            self._receiver.spawn(self)
        return 0

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._conversion.set_metadata(metric, metadata)

    def close(self) -> None:
        """Do nothing: the appender has no resources to release."""

    async def deliver(self) -> None:
        """Send the pending batches to the pipeline, in order, until none is left."""
        try:
            while self._waiting:
                await self._receiver.consume(self._conversion, self._waiting[0])
                self._waiting.popleft()
        finally:
            self._is_delivering = False
