"""Emitting, sweeping and translating take time slices, and a cancellation in between loses nothing."""

import asyncio
from unittest.mock import AsyncMock, Mock

import msgpack
import numpy as np
import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.batch import Batch, Metadata
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.collector.component import Signal
from sextant._systems.collector.pdata.otlp_json import to_json
from sextant._systems.collector.receivers.kafka import receiver as kafka
from sextant._systems.collector.receivers.kafka.config import KafkaReceiverConfig
from sextant._systems.collector.receivers.prometheus.conversion import Conversion
from sextant._systems.collector.slicing import Sliced, drain, settle
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, items, payload, processor, receiver

SCRAPING = "config: {scrape_configs: [{job_name: a}]}"


@pytest.fixture
def pauses(monkeypatch):
    """All work is long. Each checkpoint ends a slice while functions are left, and one is called in each pause."""
    functions = []

    async def pause(_):
        functions.pop(0)()
        for _ in range(10):
            await SystemClock().sleep(0)

    monkeypatch.setattr(Sliced, "_items_at_once", lambda _: 0)
    monkeypatch.setattr("sextant._systems.collector.processors.cumulativetodelta.converter.ENCODED_ITEMS_AT_ONCE", 0)
    monkeypatch.setattr(TimeSlice, "is_used_up", lambda _: bool(functions))
    monkeypatch.setattr(TimeSlice, "wait", pause)
    yield functions
    assert not functions


async def cancel_in_a_pause(pauses, work):
    task = asyncio.create_task(work)
    pauses.append(task.cancel)
    with pytest.raises(asyncio.CancelledError):
        await task


def sums(time, temporality):
    points = [{"as_int": time, "time_unix_nano": time, "attributes": {"n": n}} for n in range(3)]
    data = {"data_points": points, "is_monotonic": True, "aggregation_temporality": temporality}
    return payload(Signal.METRICS, [{"name": "s", "sum": data}])


def field_of_points(given, name):
    return [point[name] for point in items(given)[0]["sum"]["data_points"]]


@pytest.mark.parametrize(
    ("kind", "config", "temporality", "field"),
    [
        ("delta_to_cumulative", "max_stale: 1s", 1, "as_int"),
        ("cumulative_to_delta", "{max_staleness: 1m, initial_value: keep}", 2, "as_int"),
        ("metric_start_time", "gc_interval: 1m", 2, "start_time_unix_nano"),
    ],
)
async def test_a_series_begins_anew_after_a_sweep_in_slices(pauses, kind, config, temporality, field):
    sink, clock = Sink(), VirtualClock()
    stage = processor(kind, config, Signal.METRICS, sink, clock)
    async with StandaloneHost(kind, clock) as host:
        await stage.start(host)
        await stage.consume(sums(1, temporality))
        pauses.append(lambda: None)
        for _ in range(3):
            await clock.advance(61)
            await drain([stage])
        assert not pauses
        await stage.consume(sums(5, temporality))
    assert field_of_points(sink.payloads[-1], field) == [5, 5, 5]


async def test_a_payload_that_comes_while_interval_emits_goes_with_the_next_interval(pauses):
    sink, senders = Sink(), []
    stage = processor("interval", "{}", Signal.METRICS, sink)
    await stage.consume(sums(1, 1))
    pauses.append(lambda: senders.append(asyncio.create_task(stage.consume(sums(2, 1)))))
    await stage.stop()
    await senders[0]
    await stage.stop()
    assert [field_of_points(one, "as_int") for one in sink.payloads] == [[1, 1, 1], [2, 2, 2]]


async def test_log_dedup_emits_all(pauses):
    stage = processor("log_dedup", "{}", Signal.LOGS, sink := Sink())
    await stage.consume(payload(Signal.LOGS, [{"body": text} for text in "aba"]))
    await cancel_in_a_pause(pauses, stage.export())
    assert [record["attributes"]["log_count"] for record in items(*sink.payloads)] == [2, 1]


async def test_service_graph_emits_all(pauses):
    sink = PipelineSinks()
    stage = connector("service_graph", "{}", Signal.TRACES, Signal.METRICS, sink, settings_for("service_graph"))
    await stage.consume(payload(Signal.TRACES, [{"kind": 3, "attributes": {"db.name": "d"}}], {"service.name": "a"}))
    await cancel_in_a_pause(pauses, stage._flush())
    assert field_of_points(*sink.payloads, "as_int") == [1]


async def test_statsd_emits_all_and_keeps_what_comes_meanwhile(pauses):
    statsd = receiver("statsd", "{}", {Signal.METRICS: (sink := Sink())})
    statsd._receive(b"a:1|c", ("127.0.0.1", 1))
    statsd._receive(b"a:2|c", ("127.0.0.1", 2))
    pauses.append(lambda: statsd._receive(b"a:4|c", ("127.0.0.1", 2)))
    await cancel_in_a_pause(pauses, statsd.flush())
    await statsd.flush()
    assert [field_of_points(one, "as_int") for one in sink.payloads] == [[1], [2], [4]]


async def test_a_scrape_is_delivered_and_metadata_that_comes_meanwhile_counts_for_the_next(pauses):
    prometheus = receiver("prometheus", SCRAPING, {Signal.METRICS: (sink := Sink())})
    conversion = Conversion({"job": "a", "instance": "b"}, {}, dict, trims_suffixes=False)
    batch = Batch(1000, [labels_of({"__name__": "m", "n": n}) for n in "ab"], np.ones(2))
    pauses.append(lambda: conversion.set_metadata("m", Metadata("counter")))
    await cancel_in_a_pause(pauses, prometheus.consume(conversion, batch))
    await prometheus.consume(conversion, batch)
    [first], [second] = map(items, sink.payloads)
    assert len(first["gauge"]["data_points"]) == len(second["sum"]["data_points"]) == 2


async def test_fluent_forward_delivers_and_acknowledges_a_long_event_although_it_stops(pauses):
    fluent, stops = receiver("fluent_forward", "endpoint: 127.0.0.1:0", {Signal.LOGS: (sink := Sink())}), []
    await fluent.tcp.start()
    reader, writer = await asyncio.open_connection(*fluent.tcp.address)
    pauses.append(lambda: stops.append(asyncio.create_task(fluent.stop())))
    writer.write(msgpack.packb(["tag", [[1, {"log": "x" * 30_000}]] * 3, {"chunk": "c"}]))
    assert msgpack.unpackb(await reader.read(100)) == {"ack": "c"}
    writer.close()
    await stops[0]
    assert len(items(*sink.payloads)) == 3


async def test_a_long_line_of_otlp_json_is_translated_in_slices(pauses, tmp_path):
    files = receiver("otlp_json_file", f"include: ['{tmp_path / 'a'}']", {Signal.TRACES: (sink := Sink())})
    spans = payload(Signal.TRACES, [{"name": "x" * 30_000}] * 3)
    lines = payload(Signal.LOGS, [{"body": to_json(spans.message()).decode()}])
    pauses.append(lambda: None)
    await files.consume(lines)
    assert items(*sink.payloads) == items(spans)


@pytest.mark.parametrize("is_stuck", [False, True])
async def test_kafka_commits_exactly_what_was_delivered_when_it_stops(monkeypatch, caplog, is_stuck):
    stage = processor("delta_to_cumulative", "{}", Signal.METRICS, sink := Sink())
    has_begun, member = asyncio.Event(), Mock(assigned=set())

    async def consume(given):
        has_begun.set()
        await (asyncio.Event().wait() if is_stuck else stage.consume(given))

    def record(offset):
        value = sums(offset + 1, 1).message().SerializeToString
        return Mock(topic=lambda: "t", partition=lambda: 0, offset=lambda: offset, headers=list, value=value)

    thread = Mock(run=AsyncMock(return_value=[record(0), record(1)]), close=AsyncMock(side_effect=lambda last: last()))
    monkeypatch.setattr(kafka, "library", Mock())
    monkeypatch.setattr(kafka, "ClientThread", Mock(return_value=thread))
    monkeypatch.setattr(kafka, "GroupMember", Mock(return_value=member))
    monkeypatch.setattr("sextant._systems.collector.receivers.stopping._STOP_SECONDS", 0.001 if is_stuck else 60)
    consumer = kafka.SignalConsumer(Signal.METRICS, KafkaReceiverConfig(), settings_for("kafka"), Mock(consume=consume))
    await consumer.start(is_alone=True)
    await has_begun.wait()
    await consumer.stop()
    assert len(sink.payloads) == (0 if is_stuck else 1)
    member.leave.assert_called_once_with({} if is_stuck else {("t", 0): 1})
    assert ("may be sent twice" in caplog.text) == is_stuck


async def test_a_full_batch_processor_keeps_what_a_state_has_taken_in_from_a_sender_that_has_gone(monkeypatch):
    is_open, sink = asyncio.Event(), Sink()

    async def export(given):
        await is_open.wait()
        await sink.consume(given)

    monkeypatch.setattr("sextant._systems.collector.slicing._GRACE_SECONDS", 0.001)
    batch = processor("batch", "send_batch_size: 1", Signal.METRICS, Mock(consume=export))
    stage = processor("delta_to_cumulative", "{}", Signal.METRICS, batch)
    await batch.start(Mock(spawn=asyncio.create_task))
    for time in (1, 2):
        await stage.consume(sums(time, 1))
    for first in (stage, batch):  # the second sender's retry loses nothing, so its payload is not kept
        sender = asyncio.ensure_future(first.consume(sums(3, 1)))
        await settle([stage])
        sender.cancel()
        with pytest.raises(asyncio.CancelledError):
            await sender
    is_open.set()
    await batch.stop()
    assert sum(one.item_count for one in sink.payloads) == 3 * sums(1, 1).item_count
