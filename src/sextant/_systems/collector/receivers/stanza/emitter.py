"""The log emitter, which sends entries into the collector's pipeline."""

from typing import Final

from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._systems.collector.component import Consumer, Payload, Settings, Signal
from sextant._systems.collector.errors import is_retryable
from sextant._systems.collector.exporterhelper.config import RetryConfig
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.records import encode_logs

_SHUTDOWN_CHECK_SECONDS: Final = 0.25


class LogEmitter:
    """Sends entries to the next consumer. Rejected ones are retried if so configured, and otherwise dropped."""

    def __init__(
        self, next_: Consumer, settings: Settings, retry: RetryConfig, transport: str = "", *, scope: str = ""
    ) -> None:
        self._scope = scope
        self._next = next_
        self._settings = settings
        self._retry = retry
        self._counters = ReceiverCounters(settings.meter, Signal.LOGS, transport, settings.logger)
        self.is_ending = False
        """Set at shutdown, after which entries get one attempt and no retries."""

    async def send(self, entries: list[Entry]) -> bool:
        """Send entries until they are accepted or dropped. Return False if shutdown prevented a retry."""
        if not entries:
            return True
        retry, clock = self._retry, self._settings.clock
        payload = Payload(Signal.LOGS, [encode_logs(entries, self._scope)], counts=[len(entries)]).shared()
        pauses = Backoff(retry.initial_interval, max(retry.max_interval, retry.initial_interval), retry.multiplier)
        deadline = clock.monotonic() + retry.max_elapsed_time
        while True:
            try:
                await self._next.consume(payload)
            except Exception as error:  # noqa: BLE001 - whatever it is, the receiver goes on
                pause = pauses.next()
                is_late = retry.max_elapsed_time and clock.monotonic() + pause > deadline
                if not retry.enabled or not is_retryable(error) or is_late or self.is_ending:
                    self._counters.refuse(len(entries), error)
                    self._settings.logger.error(  # noqa: TRY400 - it says what happened
                        "ConsumeLogs() failed, %d records were not taken: %s", len(entries), error
                    )
                    return not (self.is_ending and retry.enabled) or not is_retryable(error)
                await self._pause(pause)
            else:
                self._counters.accepted.add(len(entries))
                return True

    async def _pause(self, seconds: float) -> None:
        """Wait before a retry, but do not hold up a shutdown."""
        clock = self._settings.clock
        end = clock.monotonic() + seconds
        while not self.is_ending and (left := end - clock.monotonic()) > 0:
            await clock.sleep(min(left, _SHUTDOWN_CHECK_SECONDS))
