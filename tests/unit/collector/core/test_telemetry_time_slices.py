"""Large payloads are converted and processed in slices, with the result of one."""

import asyncio
import logging
import math
import threading

import orjson
import pytest
from google.protobuf.json_format import MessageToDict

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice, run_in_slices
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Payload, Signal
from sextant._systems.collector.isolation import encoded
from sextant._systems.collector.ottl.functions.standard import STANDARD
from sextant._systems.collector.ottl.signature import declare_builder
from sextant._systems.collector.pdata.batches import split_items
from sextant._systems.collector.pdata.otlp_json import from_json, to_json
from sextant._systems.collector.pipeline.links import Fanout
from sextant._systems.collector.slicing import Sliced, drain, settle, split_in_slices
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, exporter, items, payload, processor


@pytest.fixture
def meanwhile(monkeypatch):
    """Each checkpoint ends a slice while steps are left, and one step happens in each pause."""
    steps = []

    async def pause(_):
        await steps.pop(0)

    monkeypatch.setattr(TimeSlice, "is_used_up", lambda _: bool(steps))
    monkeypatch.setattr(TimeSlice, "wait", pause)
    yield steps
    assert not steps


async def nothing():
    pass


async def test_json_is_written_and_read_in_slices(meanwhile):
    points = {"data_points": [{"as_int": n} for n in range(210)], "is_monotonic": True, "aggregation_temporality": 2}
    metrics = [{"name": "s", "sum": points}, {"name": "h", "histogram": {"data_points": [{"sum": 1.5}]}}]
    given = payload(Signal.METRICS, metrics, {"host": "a"})
    meanwhile += [nothing(), nothing()]
    text, _ = await encoded(lambda some: to_json(some.message()), given, logging.getLogger())
    assert not meanwhile
    assert text == orjson.dumps(MessageToDict(given.message(), use_integers_for_enums=True))
    meanwhile += [nothing(), nothing()]
    assert await run_in_slices(lambda: from_json(Signal.METRICS, text), is_repeatable=True) == given.data


async def test_a_small_payload_passes_a_processor_that_works_on_a_large_one(meanwhile):
    sink = Sink()
    config = """trace_statements: ['set(span.name, resource.attributes["host"])']"""
    transform = processor("transform", config, Signal.TRACES, sink)
    meanwhile.append(transform.consume(payload(Signal.TRACES, [{"name": "x"}], {"host": "small"})))
    hundred = payload(Signal.TRACES, [{"name": "x"}] * 100, {"host": "large"})
    await transform.consume(Payload(Signal.TRACES, hundred.parts * 42))
    small, large = sink.payloads
    assert [span["name"] for span in items(small)] == ["small"]
    assert large.data.count(b"large") == 42 * 101


async def test_a_function_that_a_program_adds_runs_on_its_thread(monkeypatch):
    threads, added = set(), {}
    declare_builder(added, "note")(lambda _: lambda _: threads.add(threading.current_thread()))
    monkeypatch.setitem(STANDARD, "note", added["note"])
    config = "trace_statements: [{context: resource, statements: ['note()']}]"
    hundred = payload(Signal.TRACES, [{"name": "x"}] * 100)
    await processor("transform", config, Signal.TRACES, Sink()).consume(Payload(Signal.TRACES, hundred.parts * 42))
    assert threads == {threading.current_thread()}


class SlicedSink(PipelineSinks):
    """Takes many slices for its first payload."""

    has_begun = has_ended = False

    async def consume(self, _):
        if not self.has_begun:
            self.has_begun = True
            for _ in range(200):
                await SystemClock().sleep(0)
            self.has_ended = True


@pytest.mark.parametrize("kind", ["interval", "tail_sampling", "span_metrics"])
async def test_a_stop_waits_for_the_periodic_flush_that_is_under_way(kind):
    sink, clock = SlicedSink(), VirtualClock()
    given = payload(Signal.TRACES, [{"name": "x"}], {"service.name": "a"})
    if kind == "interval":
        given = payload(Signal.METRICS, [{"name": "g", "gauge": {"data_points": [{"as_int": 1}]}}])
        stage = processor(kind, "{}", Signal.METRICS, sink, clock)
    elif kind == "tail_sampling":
        config = "{decision_wait: 1s, policies: [{name: a, type: always_sample}]}"
        stage = processor(kind, config, Signal.TRACES, sink, clock)
    else:
        stage = connector(kind, "{}", Signal.TRACES, Signal.METRICS, sink, settings_for(kind, clock=clock))
    async with StandaloneHost(kind, clock) as host:
        await stage.start(host)
        await stage.consume(given)
        for _ in range(100):
            if not sink.has_begun:
                await clock.advance(1)
        assert (sink.has_begun, sink.has_ended) == (True, False)
        await stage.stop()
    assert sink.has_ended


def deltas(time, count=3):
    points = [{"as_int": 1, "time_unix_nano": time, "attributes": {"n": n}} for n in range(count)]
    return payload(
        Signal.METRICS,
        [{"name": "s", "sum": {"data_points": points, "is_monotonic": True, "aggregation_temporality": 1}}],
    )


def values(sink):
    return [[point["as_int"] for point in items(one)[0]["sum"]["data_points"]] for one in sink.payloads]


@pytest.fixture
def three_are_long(monkeypatch):
    monkeypatch.setattr(Sliced, "_items_at_once", lambda _: 2)


async def start(tasks, coroutine):
    tasks.append(asyncio.create_task(coroutine))
    await SystemClock().sleep(0)


@pytest.mark.usefixtures("three_are_long")
async def test_state_takes_payloads_whole_and_in_order(meanwhile):
    sink, tasks = Sink(), []
    stage = processor("delta_to_cumulative", "{}", Signal.METRICS, sink)
    meanwhile.append(start(tasks, stage.consume(deltas(2, count=2))))
    await stage.consume(deltas(1))
    await tasks[0]
    assert values(sink) == [[1, 1, 1], [2, 2]]


@pytest.mark.usefixtures("three_are_long")
async def test_what_state_has_taken_in_is_passed_on_although_its_sender_goes(meanwhile):
    async def cancel():
        sender.cancel()
        await SystemClock().sleep(0)

    sink = Sink()
    meanwhile += [nothing(), cancel()]
    sender = asyncio.create_task(processor("delta_to_cumulative", "{}", Signal.METRICS, sink).consume(deltas(1)))
    with pytest.raises(asyncio.CancelledError):
        await sender
    assert values(sink) == [[1, 1, 1]]


async def test_a_short_payload_reaches_a_busy_exporter_although_its_sender_goes(tmp_path):
    file, senders = exporter("file", f"path: '{tmp_path / 'out'}'"), []
    stage = processor("delta_to_cumulative", "{}", Signal.METRICS, file)
    async with file._in_turn():
        await start(senders, stage.consume(deltas(1)))
        await settle([stage])
        senders[0].cancel()
        await settle([stage])
    with pytest.raises(asyncio.CancelledError):
        await senders[0]
    await file.stop()
    assert (tmp_path / "out").read_text().count("asInt") == 3


async def test_a_reload_lets_a_short_payload_reach_the_last_branch_of_a_fan_out():
    last, senders = Sink(), []
    stages = [processor("delta_to_cumulative", "{}", Signal.METRICS, Sink()) for _ in range(5)]
    await start(senders, Fanout([*stages, last]).consume(deltas(1)))
    await settle([last, *reversed(stages)])
    assert values(last) == [[1, 1, 1]]


@pytest.mark.usefixtures("three_are_long")
async def test_what_state_has_taken_in_is_passed_on_although_its_sender_goes_in_a_later_stage():
    class LaterStage(Sink):
        async def consume(self, given):
            sender.cancel()
            await SystemClock().sleep(0)
            await super().consume(given)

    sink = LaterStage()
    sender = asyncio.create_task(processor("delta_to_cumulative", "{}", Signal.METRICS, sink).consume(deltas(1)))
    with pytest.raises(asyncio.CancelledError):
        await sender
    assert values(sink) == [[1, 1, 1]]


@pytest.mark.usefixtures("three_are_long")
async def test_a_short_payload_keeps_its_place_at_a_busy_stage_although_its_sender_goes():
    sink, senders = Sink(), []
    second = processor("delta_to_cumulative", "{}", Signal.METRICS, sink)
    first = processor("cumulative_to_delta", "{}", Signal.METRICS, second)
    async with second._in_turn():
        await start(senders, first.consume(deltas(1, count=1)))
        await start(senders, second.consume(deltas(2)))  # long, and in no state yet
        for sender in senders:
            sender.cancel()
        await start(senders, first.consume(deltas(3, count=2)))
    await settle([first, second])
    assert values(sink) == [[1], [2, 1]]
    await asyncio.wait(senders)
    assert [sender.cancelled() for sender in senders] == [True, True, False]
    assert not await drain([second])


@pytest.mark.usefixtures("three_are_long")
async def test_a_flush_sees_no_half_of_a_payload(meanwhile):
    sink, tasks = Sink(), []
    stage = processor("interval", "{}", Signal.METRICS, sink)
    meanwhile += [nothing(), start(tasks, stage.stop())]
    await stage.consume(deltas(1))
    await tasks[0]
    assert values(sink) == [[1, 1, 1]]


async def test_a_long_metric_is_split_in_slices(meanwhile):
    data = {"data_points": [{"as_int": n} for n in range(4100)], "is_monotonic": True}
    meanwhile += [nothing(), nothing()]
    pieces = await split_in_slices(split_items, payload(Signal.METRICS, [{"name": "s", "sum": data}]), 2000)
    assert [piece.item_count for piece in pieces] == [2000, 2000, 100]
    assert items(pieces[2]) == [{"name": "s", "sum": data | {"data_points": data["data_points"][4000:]}}]


def fill_every_field(message, depth=0):
    for field in message.DESCRIPTOR.fields:
        is_repeated, value = field.default_value == [], getattr(message, field.name)
        if field.message_type is not None:
            if depth < 7:
                fill_every_field(value.add() if is_repeated else value, depth + 1)
        elif is_repeated:
            doubles = [math.nan, math.inf, -math.inf, 2.0]
            value.extend({field.TYPE_DOUBLE: doubles, field.TYPE_STRING: ["é"]}.get(field.type, [7]))
        elif not field.name.endswith("_id"):
            setattr(message, field.name, {str: "é", bytes: b"\xff\xfe", bool: True}.get(type(value), 1))
    return message


@pytest.mark.parametrize("signal", Signal)
@pytest.mark.usefixtures("each_engine")
def test_json_is_that_of_the_protobuf_library(signal):
    message = fill_every_field(Payload(signal, []).editable())
    assert to_json(message) == orjson.dumps(MessageToDict(message, use_integers_for_enums=True))
