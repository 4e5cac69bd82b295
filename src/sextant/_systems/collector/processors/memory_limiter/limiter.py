"""The memory limiter: checks memory use at an interval, and rejects data while it is too high."""

from collections.abc import Awaitable, Callable
from typing import Final

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.memory import give_back
from sextant._systems.collector.component import Consumer, Level, Payload, Processor, RefusedError, Settings, Signal
from sextant._systems.collector.exporterhelper.queue_sender import ITEMS
from sextant._systems.collector.processors.memory_limiter.config import MemoryLimiterConfig
from sextant._systems.collector.processors.memory_limiter.memory import total_bytes, used_bytes

_MIB: Final = 1 << 20


class MemoryLimiter(Processor):
    """Rejects data with a retryable error while memory use exceeds the soft limit (limit minus spike limit).

    It first tries to free memory, and backs off from doing so while that has no effect.
    """

    needs = Level.COUNT
    mutates = False

    def __init__(
        self,
        signal: Signal,
        config: MemoryLimiterConfig,
        settings: Settings,
        next_: Consumer,
        used: Callable[[], int] = used_bytes,
        release: Callable[[], None] = give_back,
    ) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        self._used = used
        self._release = release
        if config.limit_mib:
            self._hard = config.limit_mib * _MIB
            spike = config.spike_limit_mib * _MIB
        else:
            total = total_bytes()
            self._hard = total * config.limit_percentage // 100
            spike = total * config.spike_limit_percentage // 100
        # upstream's rule: a fifth where nothing is said
        self._soft = self._hard - (spike or self._hard // 5)
        self._is_refusing = False
        self._released_at = settings.clock.monotonic()
        self._pauses = {True: 0.0, False: 0.0}
        items, unit = ITEMS[signal]
        name = "otelcol_processor_memory_limiter"
        self._accepted = settings.meter.counter(f"{name}_accepted_{items}", f"Number of {items} passed on.", unit)
        self._refused = settings.meter.counter(f"{name}_refused_{items}", f"Number of {items} refused.", unit)

    async def start(self, host: Host) -> None:
        host.spawn(self._watch(host), name="memory check")

    def consume(self, payload: Payload) -> Awaitable[None]:
        if self._is_refusing:
            self._refused.add(payload.item_count)
            raise RefusedError("data refused due to high memory usage")
        self._accepted.add(payload.item_count)
        return self.next.consume(payload)

    async def _watch(self, host: Host) -> None:
        async for attempt in every(
            self._config.check_interval, "memory check", self._settings.clock, self._settings.logger
        ):
            with attempt:
                was_refusing = self._is_refusing
                self.check()
                if self._is_refusing and not was_refusing:
                    host.report(Status.DEGRADED, "data refused due to high memory usage")
                elif was_refusing and not self._is_refusing:
                    host.report(Status.READY)

    def check(self) -> None:
        """Measure memory use, and decide whether to reject data until the next check."""
        logger, clock = self._settings.logger, self._settings.clock
        used = self._used()
        if used > self._soft:
            is_hard = used > self._hard
            least = self._least(is_hard=is_hard)
            if clock.monotonic() - self._released_at > max(least, self._pauses[is_hard]):
                self._release()
                self._released_at = clock.monotonic()
                before, used = used, self._used()
                self._learn(is_effective=used <= self._soft or used <= before * 0.95)
        else:
            self._learn(is_effective=True)
        is_over = used > self._soft
        if is_over != self._is_refusing:
            text = (
                "Memory usage is above soft limit. Refusing data."
                if is_over
                else "Memory usage back within limits. Resuming normal operation."
            )
            logger.log(30 if is_over else 20, text, extra={"cur_mem_mib": used // _MIB})
        self._is_refusing = is_over

    def _least(self, *, is_hard: bool) -> float:
        config = self._config
        return config.min_gc_interval_when_hard_limited if is_hard else config.min_gc_interval_when_soft_limited

    def _learn(self, *, is_effective: bool) -> None:
        """Adjust the garbage collection backoff, which grows while collections do not free enough memory."""
        config = self._config
        maximum = {True: config.max_gc_interval_when_hard_limited, False: config.max_gc_interval_when_soft_limited}
        for is_hard, limit in maximum.items():
            least = max(self._least(is_hard=is_hard), config.check_interval * 0.95)
            grown = min(max(self._pauses[is_hard], least) * 2, max(limit, least))
            self._pauses[is_hard] = 0.0 if is_effective or not limit else grown
