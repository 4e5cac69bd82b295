"""The ``kafka`` receiver: a consumer for each signal, which commits a record only after the pipeline has had it."""

import asyncio
import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.concurrency.timeslices import LONG_SLICE_SECONDS, TimeSlice
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import Consumer, Payload, Settings, Signal
from sextant._systems.collector.errors import PermanentError, is_retryable, is_unexpected
from sextant._systems.collector.kafka.client import ClientThread, KafkaError, library
from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.receivers.kafka.config import KafkaReceiverConfig
from sextant._systems.collector.receivers.kafka.decoding import decoder
from sextant._systems.collector.receivers.kafka.group import GroupMember, Partition
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.stopping import cancel_between_deliveries
from sextant._systems.collector.slicing import BYTES_AT_ONCE, Sliced


@dataclass(slots=True)
class _Refusal:
    """The retries of a partition's first record."""

    offset: int
    since: float
    pauses: Backoff


class SignalConsumer(Sliced):
    """Delivers the records of one signal's topics, in order within each partition."""

    def __init__(self, signal: Signal, config: KafkaReceiverConfig, settings: Settings, next_: Consumer) -> None:
        self._signal = signal
        self._config = config
        self._settings = settings
        self._next = next_
        self._decode = decoder(signal, config.of(signal).encoding)
        self._counters = ReceiverCounters(settings.meter, signal, "kafka", settings.logger)
        self._offsets: dict[Partition, int] = {}
        self._paused_until: dict[Partition, float] = {}
        self._refusals: dict[Partition, _Refusal] = {}
        self._delivering = asyncio.Lock()
        self._running: tuple[ClientThread, GroupMember] | None = None
        self._tasks = TaskSet(lambda error: settings.logger.error("%s", one_sentence(error), exc_info=error))

    async def start(self, *, is_alone: bool) -> None:
        config, logger = self._config, self._settings.logger
        thread = ClientThread(library().Consumer, config.consumer_properties(self._signal, is_alone=is_alone), logger)
        member = GroupMember(thread.client, logger, commits_itself=config.autocommit.enable)
        self._running = thread, member
        await thread.run(member.join, config.of(self._signal).topics)
        self._tasks.spawn(self._run(thread, member), name=f"{self._settings.id} {self._signal}")

    async def stop(self) -> None:
        """Commit what was delivered, and leave the group."""
        running, self._running = self._running, None
        await cancel_between_deliveries(self._tasks, [self._delivering], self._settings)
        if running is not None:
            thread, member = running
            await thread.close(lambda: member.leave(self._offsets))

    async def _run(self, thread: ClientThread, member: GroupMember) -> None:
        while True:
            try:
                await self._round(thread, member)
            except KafkaError as error:
                self._settings.logger.warning("Consuming failed", extra={"error": str(error)})
                await self._settings.clock.sleep(1)

    async def _round(self, thread: ClientThread, member: GroupMember) -> None:
        now = self._settings.clock.monotonic()
        due = [one for one, until in self._paused_until.items() if until <= now or one in member.assigned]
        member.assigned.clear()
        for partition in due:
            del self._paused_until[partition]
        records = await thread.run(member.fetch, self._offsets, due)
        self._offsets = {}
        # A partition that was assigned anew starts at its last commit, and nothing would bring a skipped record back.
        rewound = self._paused_until.keys() - member.assigned
        piece = TimeSlice(seconds=LONG_SLICE_SECONDS)
        for record in records:
            await piece.next()
            partition = record.topic(), record.partition()
            if partition in rewound:
                continue
            async with self._delivering:
                error = await self._deliver(record)
            pause = None if error is None else self._pause(partition, record.offset(), error)
            self._offsets[partition] = record.offset() + (pause is None)
            if pause is not None:
                rewound.add(partition)
                member.assigned.discard(partition)  # only a later rebalance ends the pause early
                self._paused_until[partition] = self._settings.clock.monotonic() + pause
                await thread.run(member.rewind, partition, record.offset())

    async def _deliver(self, record: Any) -> Exception | None:
        is_long = len(record.value() or b"") > BYTES_AT_ONCE
        try:
            payload = await self._run_stateless(partial(self._payload, record), is_long=is_long)
        except Exception as error:
            place = {"topic": record.topic(), "partition": record.partition(), "offset": record.offset()}
            self._settings.logger.error(  # noqa: TRY400 - a traceback only for our own faults
                "Failed to unmarshal a record",
                extra={"error": one_sentence(error), **place},
                exc_info=error if is_unexpected(error) else None,
            )
            return PermanentError(one_sentence(error))
        return await self._counters.deliver(self._next, payload, "A record was refused")

    def _payload(self, record: Any) -> Payload:
        payload = self._decode(record.value() or b"", int(self._settings.clock.now() * 1e9))
        headers = [(name, (value or b"").decode(errors="replace")) for name, value in record.headers() or ()]
        values: dict[str, list[str]] = {}
        for name, value in headers:
            values.setdefault(name.lower(), []).append(value)
        own = {"topic": record.topic(), "partition": record.partition(), "offset": record.offset()}
        values |= {f"kafka.{name}": [str(value)] for name, value in own.items()}
        extraction, first = self._config.header_extraction, dict(reversed(headers))
        if extraction.extract_headers and (names := [name for name in extraction.headers if name in first]):
            message = payload.editable_resources()
            for entry in message.resources:
                for name in names:
                    Map(entry.resource.attributes).put(f"kafka.header.{name}", first[name])
            payload = payload.replaced(message)
        return payload.with_client(Client(metadata={name: tuple(given) for name, given in values.items()}))

    def _pause(self, partition: Partition, offset: int, error: Exception) -> float | None:
        """Return the seconds until a failed record is tried again, or None if it is skipped."""
        marking, retry = self._config.message_marking, self._config.error_backoff
        if not is_retryable(error):
            if marking.skips_permanent_errors:
                return None
            self._settings.logger.error("Partition %s/%d is stopped at offset %d until a rebalance", *partition, offset)
            return math.inf
        now, refusal = self._settings.clock.monotonic(), self._refusals.get(partition)
        if refusal is None or refusal.offset != offset:
            first = retry.initial_interval or 0.1
            pauses = Backoff(first, max(retry.max_interval, first), max(retry.multiplier, 1))
            refusal = self._refusals[partition] = _Refusal(offset, now, pauses)
        is_exhausted = not retry.enabled or 0 < retry.max_elapsed_time <= now - refusal.since
        return None if marking.on_error and is_exhausted else refusal.pauses.next()


class KafkaReceiver:
    """The ``kafka`` receiver."""

    def __init__(self, config: KafkaReceiverConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        library()
        self._consumers = [SignalConsumer(signal, config, settings, one) for signal, one in next_.items()]

    async def start(self, host: Host) -> None:
        del host
        try:
            for consumer in self._consumers:
                await consumer.start(is_alone=len(self._consumers) == 1)
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        await asyncio.gather(*(consumer.stop() for consumer in self._consumers))
