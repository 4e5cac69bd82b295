"""Data that the collector has taken in outlives its sender. What a stop must drop is counted."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from sextant._systems.collector.component import Signal
from sextant._systems.collector.errors import RefusedError
from sextant._systems.collector.exporterhelper.config import QueueConfig, RetryConfig
from sextant._systems.collector.exporterhelper.exporter import SendingExporter
from sextant._systems.collector.pipeline.host import ComponentHost, StatusBoard
from sextant._systems.collector.slicing import orphans_of, settle
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import payload, processor
from tests.unit.collector.core.test_telemetry_time_slices import deltas, values


class Backend(Sink):
    """A consumer, or an exporter's client, that takes nothing until it is up."""

    def __init__(self):
        super().__init__()
        self.is_up = asyncio.Event()

    async def consume(self, given):
        await self.is_up.wait()
        await super().consume(given)

    push = consume

    async def start(self, host):
        pass

    async def stop(self):
        pass


@pytest.fixture(autouse=True)
def _short_grace(monkeypatch):
    monkeypatch.setattr("sextant._systems.collector.slicing._GRACE_SECONDS", 0.001)


@pytest.fixture
def dropped(monkeypatch, caplog):
    """A stop has no time. Returns the number of items that the log reports as dropped."""
    monkeypatch.setattr("sextant._systems.collector.pipeline.host.STOP_SECONDS", 0.01)
    return lambda: sum(getattr(record, "dropped_items", 0) for record in caplog.records)


@asynccontextmanager
async def hosted(component):
    settings, crashes = settings_for("host"), []
    host = ComponentHost(("component", "a"), StatusBoard(settings.clock), settings.logger, crashes.append)
    await host.start(component)
    yield component
    await host.stop(component, [])
    assert not crashes


async def send_and_leave(stage, given):
    sender = asyncio.create_task(stage.consume(given))
    await settle([stage])
    sender.cancel()
    with pytest.raises(asyncio.CancelledError):
        await sender


async def test_a_slow_backend_gets_all_that_was_taken_in_and_the_rest_is_refused(monkeypatch):
    monkeypatch.setattr("sextant._systems.collector.slicing._MAX_ORPHANS", 2)
    backend = Backend()
    async with hosted(processor("delta_to_cumulative", "{}", Signal.METRICS, backend)) as stage:
        for time in (1, 2):
            await send_and_leave(stage, deltas(time))
        with pytest.raises(RefusedError, match="2 requests whose senders have gone"):
            await stage.consume(deltas(3))
        backend.is_up.set()
        await settle([stage])
        await stage.consume(deltas(3))
    assert values(backend) == [[1, 1, 1], [2, 2, 2], [3, 3, 3]]


async def test_a_stop_waits_for_data_whose_sender_has_gone():
    backend = Backend()
    async with hosted(processor("delta_to_cumulative", "{}", Signal.METRICS, backend)) as stage:
        await send_and_leave(stage, deltas(1))
        asyncio.get_running_loop().call_later(0.02, backend.is_up.set)
    assert values(backend) == [[1, 1, 1]]


async def test_a_stop_counts_what_it_gives_up(dropped):
    async with hosted(processor("delta_to_cumulative", "{}", Signal.METRICS, Backend())) as stage:
        settings = orphans_of(stage).settings = settings_for("delta_to_cumulative")
        for time in (1, 2):
            await send_and_leave(stage, deltas(time))
    assert dropped() == settings.meter.counter("sextant_collector_dropped_items").value == 6


async def test_a_stop_counts_a_last_flush_that_nobody_takes(dropped):
    async with hosted(processor("log_dedup", "{}", Signal.LOGS, Backend())) as stage:
        await stage.consume(payload(Signal.LOGS, [{"severity_text": "a"}, {"severity_text": "b"}]))
    assert dropped() == 2


async def test_a_stop_counts_what_a_batch_processor_still_holds(dropped):
    async with hosted(processor("batch", "send_batch_size: 3", Signal.METRICS, Backend())) as batch:
        await batch.consume(deltas(1))
        await settle([batch])
        await batch.consume(deltas(2, count=2))
    assert dropped() == 5


async def test_a_stop_counts_what_a_queue_in_memory_still_holds(dropped):
    settings = replace(settings_for("otlp"), signals=frozenset({Signal.METRICS}))
    async with hosted(SendingExporter(Backend(), settings, QueueConfig(num_consumers=1), RetryConfig(), 0)) as exporter:
        for time in (1, 2, 3):
            await exporter.consume(deltas(time))
    assert dropped() == settings.meter.counter("otelcol_exporter_send_failed_metric_points").value == 9
