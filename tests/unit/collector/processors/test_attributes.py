"""The processors attributes and resource."""

import hashlib
from typing import Any

import pytest

from sextant._systems.collector.component import Payload, Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.pdata.payload import Client
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import items, payload, processor, resources

CLIENT = Client("10.0.0.9", {"tenant": ("a", "b")}, {"subject": "me"})


async def after(config: str, given: dict[str, Any], client: Client = CLIENT) -> dict[str, Any]:
    sink = Sink()
    message = payload(Signal.TRACES, [{"name": "x", "attributes": given}]).with_client(client)
    await processor("attributes", f"actions: [{config}]", Signal.TRACES, sink).consume(message)
    found: dict[str, Any] = items(sink.payloads[0])[0].get("attributes", {})
    return found


@pytest.mark.parametrize(
    ("action", "given", "expected"),
    [
        ("{key: a, value: 1, action: insert}", {}, {"a": 1}),
        ("{key: a, value: 1, action: INSERT}", {"a": 0}, {"a": 0}),
        ("{key: a, value: x, action: update}", {}, {}),
        ("{key: a, action: convert, converted_type: string}", {"a": [1, float("inf")]}, {"a": ""}),
        ("{key: a, action: convert, converted_type: int}", {"a": str(1 << 63)}, {"a": str(1 << 63)}),
        ("{key: a, action: convert, converted_type: int}", {"a": 1e300}, {"a": 1e300}),
        ("{key: a, value: [x, 1], action: update}", {"a": 0}, {"a": ["x", 1]}),
        ("{key: a, from_attribute: b, action: upsert}", {"b": 2}, {"a": 2, "b": 2}),
        ("{key: a, from_attribute: b, action: upsert}", {}, {}),
        ("{key: a, from_attribute: b, default_value: c, action: upsert}", {}, {"a": "c"}),
        ("{key: a, from_context: metadata.tenant, action: insert}", {}, {"a": "a;b"}),
        ("{key: a, from_context: auth.subject, action: insert}", {}, {"a": "me"}),
        ("{key: a, from_context: client.address, action: insert}", {}, {"a": "10.0.0.9"}),
        ("{key: a, pattern: ^secret, action: delete}", {"a": 1, "secret.x": 2, "b": 3}, {"b": 3}),
        ("{key: a, action: hash}", {"a": "x"}, {"a": hashlib.sha256(b"x").hexdigest()}),
        (
            "{key: u, pattern: '^(?P<scheme>\\w+)://(?P<host>[^/]+)', action: extract}",
            {"u": "http://h/x"},
            {"u": "http://h/x", "scheme": "http", "host": "h"},
        ),
        ("{key: a, converted_type: int, action: convert}", {"a": "12"}, {"a": 12}),
        ("{key: a, converted_type: int, action: convert}", {"a": "x"}, {"a": "x"}),
        ("{key: a, converted_type: double, action: convert}", {"a": "1.5"}, {"a": 1.5}),
        ("{key: a, converted_type: string, action: convert}", {"a": True}, {"a": "true"}),
    ],
)
async def test_actions(action: str, given: dict[str, Any], expected: dict[str, Any]) -> None:
    assert await after(action, given) == expected


@pytest.mark.parametrize(
    ("choice", "changed"),
    [
        ("include: {match_type: strict, services: [shop]}", ["a", "b", "c"]),
        ("include: {match_type: strict, services: [other]}", []),
        ("include: {match_type: regexp, span_names: ['^[ab]']}", ["a", "b"]),
        ("exclude: {match_type: strict, attributes: [{key: n, value: 1}]}", ["b", "c"]),
        ("exclude: {match_type: strict, attributes: [{key: n}]}", ["c"]),
        ("include: {match_type: strict, span_kinds: [SPAN_KIND_SERVER]}", ["b"]),
        ("include: {match_type: strict, libraries: [{name: lib, version: ''}]}", ["a", "b", "c"]),
    ],
)
async def test_items_are_chosen_by_their_properties(choice: str, changed: list[str]) -> None:
    spans = [{"name": "a", "attributes": {"n": 1}}, {"name": "b", "kind": 2, "attributes": {"n": 2}}, {"name": "c"}]
    sink = Sink()
    stage = processor("attributes", f"{choice}\nactions: [{{key: new, value: 1, action: insert}}]", Signal.TRACES, sink)
    await stage.consume(payload(Signal.TRACES, spans, {"service.name": "shop"}, {"name": "lib"}))
    assert [span["name"] for span in items(sink.payloads[0]) if "new" in span.get("attributes", {})] == changed


async def test_data_points_are_changed_in_metrics() -> None:
    sink = Sink()
    metric = {"name": "m", "sum": {"data_points": [{"as_int": 1}, {"as_int": 2}]}}
    stage = processor("attributes", "actions: [{key: a, value: 1, action: insert}]", Signal.METRICS, sink)
    await stage.consume(payload(Signal.METRICS, [metric]))
    assert items(sink.payloads[0])[0]["sum"]["data_points"][1] == {"attributes": {"a": 1}, "as_int": 2}


async def test_resource_leaves_what_it_sent_as_it_was() -> None:
    sink = Sink()
    given = payload(Signal.LOGS, [{"body": "x"}], {"a": 1})
    given = Payload(Signal.LOGS, given.parts)
    await processor(
        "resource", "attributes: [{key: a, action: delete}, {key: b, value: 2, action: insert}]", Signal.LOGS, sink
    ).consume(given)
    assert resources(Payload(Signal.LOGS, sink.payloads[0].parts)) == [{"b": 2}]
    assert items(Payload(Signal.LOGS, sink.payloads[0].parts)) == [{"body": "x"}]


@pytest.mark.parametrize(
    ("action", "message"),
    [
        ("{action: insert, value: 1}", 'missing required field "key" at the 0-th actions'),
        ("{key: a, action: insert}", "being set at the 0-th actions"),
        ("{key: a, action: insert, value: 1, from_attribute: b}", "multiple value sources being set"),
        ("{key: a, action: drop}", 'unsupported action "drop"'),
        ("{key: a, action: extract, pattern: '(x)'}", "no named matcher groups|unnamed matcher group"),
        ("{key: a, action: convert, converted_type: bool}", 'invalid value "bool" in field "converted_type"'),
    ],
)
def test_wrong_actions(action: str, message: str) -> None:
    with pytest.raises(InvalidError, match=message):
        processor("attributes", f"actions: [{action}]", Signal.TRACES, Sink())
