"""Large payloads are converted and processed in slices, with the result of one."""

import logging

import orjson
import pytest
from google.protobuf.json_format import MessageToDict

from sextant.foundation._timeslices import TimeSlice, run_in_slices
from sextant.telemetry.component import Payload, Signal
from sextant.telemetry.isolation import encoded
from sextant.telemetry.pdata.otlp_json import from_json, to_json
from sextant.testing.telemetry import Sink
from sextant.testing.telemetry_data import items, payload, processor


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
    assert await run_in_slices(lambda: from_json(Signal.METRICS, text)) == given.data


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
