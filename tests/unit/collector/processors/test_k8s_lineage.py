"""Spans on objects are joined by ownership, in whatever order the processes send them."""

import asyncio

from sextant._shared.foundation.tracing import GENERATION, OBJECT_UID, OWNER_UID
from sextant._systems.collector.component import Signal
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import items, payload, processor


def span(second, attributes):
    ids = {"trace_id": f"{second:032x}", "span_id": f"{second:016x}"}
    return ids | {"start_time_unix_nano": second * 10**9, "attributes": attributes}


async def joined(config, *requests):
    """Return trace and parent by span."""
    sink = Sink()
    stage = processor("k8s_lineage", config, Signal.TRACES, sink)
    await asyncio.gather(*(stage.consume(payload(Signal.TRACES, spans)) for spans in requests))
    return {
        int(one["span_id"], 16): (int(one["trace_id"], 16), int(one.get("parent_span_id", "0"), 16))
        for sent in sink.payloads
        for one in items(sent)
    }


async def test_a_node_that_overtakes_the_api_server_waits_for_it():
    node = [span(3, {OBJECT_UID: "pod"})]
    api = [
        span(2, {OBJECT_UID: "pod", OWNER_UID: "job", GENERATION: "1"}),
        span(1, {OBJECT_UID: "job", GENERATION: "1"}),
    ]
    assert await joined("wait: 50s", node, api) == {1: (1, 0), 2: (1, 1), 3: (1, 2)}


async def test_late_unknown_and_foreign_spans_stay_as_they_are():
    write = span(1, {OBJECT_UID: "pod", GENERATION: "1"})
    others = [span(999, {OBJECT_UID: "pod"}), span(2, {OBJECT_UID: "unknown"}), span(3, {})]
    assert await joined("wait: 1ms", [write], others) == {second: (second, 0) for second in (1, 2, 3, 999)}
