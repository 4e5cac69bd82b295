"""The processor log_dedup."""

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.collector.component import PermanentError, Signal
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.processors.log_dedup import processor as module
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import payload, processor
from tests.support.telemetry import all_items, bodies


async def counts(config: str, *records: dict) -> list[tuple]:
    sink = Sink()
    stage = processor("log_dedup", config, Signal.LOGS, sink)
    for resource in ({"host": "a"}, {"host": "a"}, {"host": "b"}):
        await stage.consume(payload(Signal.LOGS, records, resource))
    await stage.stop()
    return [(item["body"], item["attributes"]["log_count"]) for item in all_items(sink)]


async def test_records_are_equal_by_resource_severity_body_and_attributes():
    records = [{"body": {"a": 1, "b": 2}}, {"body": {"b": 2, "a": 1}, "time_unix_nano": 5}]
    records += [{"body": "x"}, {"body": "x", "severity_number": 9}, {"body": "x", "attributes": {"k": 1}}]
    assert [count for _, count in await counts("{}", *records)] == [4, 2, 2, 2, 2, 1, 1, 1]


async def test_excluded_fields_are_removed_and_included_ones_alone_are_compared():
    records = [{"body": {"in": {"a.b": n, "id": 1}}, "attributes": {"n": n}} for n in (1, 2)] + [{"body": "text"}]
    found = await counts(r"exclude_fields: ['body.in.a\.b', attributes.n, body.none.x]", *records)
    assert found[:2] == [({"in": {"id": 1}}, 4), ("text", 2)]
    found = await counts("include_fields: [body.in.id]", *records)
    assert found[:2] == [({"in": {"a.b": 1, "id": 1}}, 4), ("text", 2)]


async def test_other_records_pass_at_once_and_tenants_stay_apart():
    sink, clock = Sink(), VirtualClock()
    config = """{conditions: ['body == "a"'], metadata_keys: [Tenant], metadata_cardinality_limit: 2}"""
    stage, logs = (
        processor("log_dedup", config, Signal.LOGS, sink, clock),
        payload(Signal.LOGS, [{"body": "a"}, {"body": "b"}]),
    )
    for tenant in "xy":
        await stage.consume(logs.with_client(Client(metadata={"tenant": (tenant,)})))
    with pytest.raises(PermanentError):
        await stage.consume(logs)
    assert bodies(sink) == ["b", "b"]
    await stage.stop()
    assert [one.client.metadata["tenant"] for one in sink.payloads[2:]] == [("x",), ("y",)]
    last = all_items(sink)[-1]
    assert last["attributes"]["first_observed_timestamp"].endswith("Z")
    assert last.get("time_unix_nano", 0) == int(clock.now() * 1e9)


async def test_too_much_is_sent_before_the_interval_ends(monkeypatch):
    monkeypatch.setattr(module, "MAX_HELD_BYTES", 2000)
    sink = Sink()
    await processor("log_dedup", "{}", Signal.LOGS, sink).consume(payload(Signal.LOGS, [{"body": "x" * 2000}]))
    assert len(all_items(sink)) == 1
