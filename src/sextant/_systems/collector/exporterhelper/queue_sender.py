"""The queue sender of one signal: enqueues payloads, batches them, and sends with bounded concurrency."""

import asyncio
from collections.abc import Awaitable, Iterable, Sequence
from typing import Final, Protocol

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import DONE, Payload, Signal
from sextant._systems.collector.errors import OversizedError, PoisonError, fault_in, is_retryable
from sextant._systems.collector.exporterhelper.config import QueueConfig
from sextant._systems.collector.exporterhelper.queue import Entry, Partition, Queue, entry_of
from sextant._systems.collector.exporterhelper.retry_sender import InterruptedSendError, RetrySender
from sextant._systems.collector.meter import Meter, Series
from sextant._systems.collector.pdata.batches import halves, merged, split_bytes, split_items
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.slicing import split_in_slices

ITEMS: Final = {
    Signal.TRACES: ("spans", "{span}"),
    Signal.METRICS: ("metric_points", "{datapoint}"),
    Signal.LOGS: ("log_records", "{record}"),
    Signal.PROFILES: ("profile_samples", "{sample}"),
}


class Counters:
    """An exporter's self-metrics for one signal, such as sent and failed items, under otelcol's metric names."""

    def __init__(self, meter: Meter, signal: Signal) -> None:
        items, unit = ITEMS[signal]
        self._meter = meter
        self.data_type = str(signal)
        self.sent = meter.counter(f"otelcol_exporter_sent_{items}", f"Number of {items} successfully sent.", unit)
        self.failed = meter.counter(f"otelcol_exporter_send_failed_{items}", f"Number of {items} given up.", unit)
        self.refused = meter.counter(
            f"otelcol_exporter_enqueue_failed_{items}", f"Number of {items} not taken into the queue.", unit
        )
        self.in_flight: Series = meter.gauge(
            "otelcol_exporter_in_flight_requests",
            "Number of requests being sent.",
            "{request}",
            data_type=self.data_type,
        )
        self.batches = meter.histogram(
            "otelcol_exporter_queue_batch_send_size", "Number of items in a batch.", "{unit}"
        )

    def watch(self, queue: Queue) -> None:
        """Register the gauges for a queue's size and capacity."""
        gauges = {"size": lambda: float(queue.size), "capacity": lambda: float(queue.capacity)}
        for name, read in gauges.items():
            text = f"Current {name} of the retry queue (in batches)."
            self._meter.gauge(f"otelcol_exporter_queue_{name}", text, "{batch}", read, data_type=self.data_type)


class QueueHandle(Protocol):
    """An exporter's handle on a sending queue, which another exporter may take over after a reload."""

    @property
    def queue(self) -> Queue: ...
    @property
    def has_successor(self) -> bool: ...
    async def close(self) -> None: ...


class QueueSender:
    """Enqueues one signal's payloads and sends them from the queue."""

    def __init__(
        self,
        retry_sender: RetrySender,
        config: QueueConfig | None,
        handle: QueueHandle | None,
        counters: Counters,
        host: Host,
    ) -> None:
        self._retry_sender = retry_sender
        self._config = config or QueueConfig()
        self._batch = self._config.batch
        self._metadata_keys = [key.lower() for key in self._batch.partition.metadata_keys] if self._batch else []
        self._handle = handle
        self._counters = counters
        self._host = host
        self._busy_consumers = 0
        self._timer_is_set = False
        self._is_stopping = False
        self._is_closed = False
        self._is_idle = asyncio.Event()
        self._is_idle.set()
        if handle is not None:
            counters.watch(handle.queue)
            handle.queue.listeners.append(self._dispatch)
            self._dispatch()

    def send(self, payload: Payload) -> Awaitable[None]:
        """Enqueue a payload. Without a queue, or with ``wait_for_result``, wait until it is sent."""
        handle = self._handle
        if handle is None:
            return self._send_and_record(payload)
        entry = entry_of(payload.shared(), self._config, self._host.clock.monotonic())
        if not self._config.wait_for_result and handle.queue.put_now(entry):
            return DONE
        return self._enqueue(handle, entry, payload)

    async def _enqueue(self, handle: QueueHandle, entry: Entry, payload: Payload) -> None:
        config = self._config
        if config.wait_for_result:
            entry.result = asyncio.get_running_loop().create_future()
        try:
            await handle.queue.put(entry, blocks=config.block_on_overflow)
        except Exception:
            self._counters.refused.add(payload.item_count)
            raise
        if entry.result is not None:
            await entry.result

    async def stop(self) -> None:
        """Shut down, giving each payload of an in-memory queue one attempt.

        A queue that is persistent, or that another exporter took over in a reload, keeps its entries.
        """
        handle = self._handle
        if handle is None:
            return
        try:
            await self._drain(handle)
        except asyncio.CancelledError:
            self._is_closed = True
            for partition in handle.queue.partitions.values():
                self._drop_at_stop(handle, partition.entries)
            raise

    def _drop_at_stop(self, handle: QueueHandle, entries: Iterable[Entry], error: Exception | None = None) -> None:
        """Count and log entries that a stop leaves unsent, unless their queue lives on."""
        items = sum(entry.payload.item_count for entry in entries if entry.payload)
        if items and not handle.queue.is_persistent and not handle.has_successor:
            self._counters.failed.add(items)
            self._log_dropped(error or InterruptedSendError("stopping took too long"), items)

    async def _drain(self, handle: QueueHandle) -> None:
        self._is_stopping = True
        if not handle.queue.is_persistent and not handle.has_successor:
            self._dispatch()
            while handle.queue.partitions:
                await self._is_idle.wait()
                self._dispatch()
        handle.queue.listeners.remove(self._dispatch)
        self._is_closed = True
        await self._is_idle.wait()
        await handle.close()

    def _dispatch(self) -> None:
        """Dispatch the batches that are ready to idle consumers."""
        handle = self._handle
        if handle is None or self._is_closed:
            return
        queue = handle.queue
        delay: float | None = None
        for key, partition in list(queue.partitions.items()):
            while partition.entries and self._busy_consumers < self._config.num_consumers:
                count, wait = self._next_batch(partition)
                if not count:
                    delay = wait if delay is None else min(delay, wait)
                    break
                self._busy_consumers += 1
                self._is_idle.clear()
                self._host.spawn(self._consume(handle, queue.take(key, count)), name="send")
        if delay is not None and not self._timer_is_set:
            self._timer_is_set = True
            self._host.spawn(self._dispatch_later(delay), name="flush")

    async def _dispatch_later(self, delay: float) -> None:
        await self._host.clock.sleep(delay)
        self._timer_is_set = False
        self._dispatch()

    def _next_batch(self, partition: Partition) -> tuple[int, float]:
        """Return how many entries form a batch now, or 0 and the seconds until one is due."""
        batch = self._batch
        if batch is None:
            return 1, 0.0
        until_flush = batch.flush_timeout - (self._host.clock.monotonic() - partition.entries[0].entered)
        if partition.weight < batch.min_size and until_flush > 0 and not self._is_stopping:
            return 0, until_flush
        count = weight = 0
        for entry in partition.entries:
            if count and batch.max_size and weight + entry.weight > batch.max_size:
                break
            count += 1
            weight += entry.weight
            if weight >= batch.min_size:
                break
        return count, 0.0

    async def _consume(self, handle: QueueHandle, entries: list[Entry]) -> None:
        """Send dequeued entries as one consumer. They are requeued if that is interrupted and the queue lives on."""
        is_finished = False
        try:
            error = await self._send_entries(handle.queue, entries)
            is_requeued = isinstance(error, InterruptedSendError) and (
                handle.queue.is_persistent or handle.has_successor
            )
            if not is_requeued:
                if isinstance(error, InterruptedSendError):
                    self._drop_at_stop(handle, entries, error)
                handle.queue.finish(entries)
                _resolve_results(entries, error)
                is_finished = True
        except asyncio.CancelledError:
            if self._is_closed:
                self._drop_at_stop(handle, entries)
            raise
        finally:
            self._busy_consumers -= 1
            if not self._busy_consumers:
                self._is_idle.set()
            if not is_finished:
                handle.queue.give_back(entries)
            self._dispatch()

    async def _send_entries(self, queue: Queue, entries: Sequence[Entry]) -> Exception | None:
        payloads = [payload for entry in entries if (payload := queue.load(entry)) is not None]
        if not payloads:
            return None
        payload = merged(payloads, self._batch_client(payloads[0]))
        pieces = [payload]
        if self._batch is not None:
            self._counters.batches.record(payload.item_count)
            if self._batch.max_size:
                split = split_items if self._batch.sizer == "items" else split_bytes
                pieces = await split_in_slices(split, payload, self._batch.max_size)
        errors = []
        for piece in pieces:
            try:
                await self._send_and_record(piece)
            except InterruptedSendError as error:
                return error
            except Exception as error:  # noqa: BLE001 - logged below; the other pieces are still sent
                self._log_dropped(error, piece.item_count)
                errors.append(error)
        return errors[0] if errors else None

    def _log_dropped(self, error: Exception, items: int) -> None:
        text = "Exporting failed. Dropping data."
        self._host.logger.error(
            text, exc_info=fault_in(error), extra={"error": one_sentence(error), "dropped_items": items}
        )

    def _batch_client(self, payload: Payload) -> Client:
        """Return the payload's ``Client``; for a batch, with only the metadata keys that it is partitioned by."""
        if self._batch is None:
            return payload.client
        metadata = payload.client.metadata
        return Client(metadata={key: metadata[key] for key in self._metadata_keys if key in metadata})

    async def _send_and_record(self, payload: Payload) -> None:
        """Send a payload, and record its items as sent or failed in the self-metrics."""
        items = payload.item_count
        self._counters.in_flight.add(1)
        try:
            dropped = await self._send_splitting(payload)
        except InterruptedSendError:
            raise
        except Exception:
            self._counters.failed.add(items)
            raise
        finally:
            self._counters.in_flight.add(-1)
        self._counters.sent.add(items - dropped)
        self._counters.failed.add(dropped)

    async def _send_splitting(self, payload: Payload) -> int:
        """Send a payload, splitting it to isolate rejected parts. Return the number of items lost."""
        try:
            return await self._retry_sender.send(payload)
        except OversizedError:
            pieces = await split_in_slices(split_bytes, payload, payload.size // 2)
            if len(pieces) == 1:
                raise
        except PoisonError:
            if len(payload.parts) == 1:
                raise
            pieces = [*halves(payload)]
        dropped = 0
        for piece in pieces:
            try:
                dropped += await self._send_splitting(piece)
            except Exception as error:
                if is_retryable(error):
                    raise
                dropped += piece.item_count
                self._host.logger.error(  # noqa: TRY400 - a traceback only for a fault
                    "Exporting a part of a batch failed. Dropping that part alone.",
                    exc_info=fault_in(error),
                    extra={"error": one_sentence(error), "dropped_items": piece.item_count},
                )
        return dropped


def _resolve_results(entries: Sequence[Entry], error: Exception | None) -> None:
    """Wake the producers that wait for the result of ``entries``: with ``error``, or with success if it is None."""
    for entry in entries:
        if entry.result is None or entry.result.done():
            continue
        if error is None:
            entry.result.set_result(None)
        else:
            entry.result.set_exception(error)
