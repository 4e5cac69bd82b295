"""Requests of old or careless senders are converted, refused, or answered with what was dropped."""

import json

import pytest

from sextant._systems.collector.pdata import engine
from sextant._systems.collector.pdata.otlp_json import from_json, to_json
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.pdata.validation import MalformedError, received
from sextant._systems.collector.receivers.zipkin.model import spans_of_json
from sextant._systems.collector.receivers.zipkin.v1 import traces_of_json
from tests.support.sloppy_telemetry.documents import delimited


@pytest.fixture(autouse=True, params=engine.Engine)
def _each_engine(request, monkeypatch):
    monkeypatch.setattr(engine, "preferred", request.param)


def request_with(item, group=2):
    return delimited(1, delimited(group, delimited(2, item)))


def only_item(signal, data):
    payload = received(signal, data)
    ((resource,),) = json.loads(to_json(payload.message())).values()
    ((scope,),) = resource.values()
    ((item,),) = scope.values()
    assert payload.item_count == 1
    return item


@pytest.mark.parametrize(
    ("signal", "item", "expected"),
    [
        (Signal.TRACES, delimited(5, b"caf\xe9"), {"name": "caf\ufffd"}),
        (Signal.LOGS, delimited(4, b"login"), {"eventName": "login"}),
        (Signal.METRICS, delimited(4, delimited(1, b"")), {"gauge": {"dataPoints": [{"asInt": "0"}]}}),
    ],
)
def test_the_former_field_1000_is_converted_unless_its_successor_is_there(signal, item, expected):
    assert only_item(signal, request_with(item, 1000)) == expected
    both = delimited(1, delimited(2, delimited(2, item)) + delimited(1000, delimited(2, item)))
    assert only_item(signal, both) == expected


def test_former_json_is_converted():
    exemplar = {"value": 3, "filteredLabels": [{"key": "c", "value": "d"}]}
    point = {"labels": [{"key": "a", "value": "b"}], "count": 1, "sum": 3, "bucketCounts": [1], "exemplars": [exemplar]}
    metric = {"intHistogram": {"aggregationTemporality": 2, "dataPoints": [point]}}
    body = json.dumps({"resourceMetrics": [{"instrumentationLibraryMetrics": [{"metrics": [metric]}]}]})
    assert only_item(Signal.METRICS, from_json(Signal.METRICS, body.encode()))["histogram"] == {
        "aggregationTemporality": 2,
        "dataPoints": [
            {
                "attributes": [{"key": "a", "value": {"stringValue": "b"}}],
                "count": "1",
                "sum": 3,
                "bucketCounts": ["1"],
                "exemplars": [{"asInt": "3", "filteredAttributes": [{"key": "c", "value": {"stringValue": "d"}}]}],
            }
        ],
    }


def test_ids_of_zeros_are_left_out_and_short_references_are_padded():
    assert only_item(Signal.TRACES, request_with(delimited(1, bytes(16)) + delimited(4, bytes(8)))) == {}
    link = delimited(13, delimited(1, b"\x01" * 8))
    assert only_item(Signal.TRACES, request_with(link)) == {"links": [{"traceId": "00" * 8 + "01" * 8}]}


def test_a_long_reference_is_stripped_of_zeros_or_becomes_an_attribute():
    assert only_item(Signal.TRACES, request_with(delimited(4, bytes(16)))) == {}
    assert only_item(Signal.TRACES, request_with(delimited(4, bytes(8) + b"\x01" * 8))) == {"parentSpanId": "01" * 8}
    attribute = {"key": "span_id", "value": {"stringValue": "01" * 9}}
    link = delimited(13, delimited(2, b"\x01" * 9))
    assert only_item(Signal.TRACES, request_with(link)) == {"links": [{"attributes": [attribute]}]}
    gauge = delimited(5, delimited(1, delimited(5, delimited(4, b"\x01" * 9))))
    (point,) = only_item(Signal.METRICS, request_with(gauge))["gauge"]["dataPoints"]
    assert point == {"exemplars": [{"filteredAttributes": [attribute]}]}


@pytest.mark.parametrize(
    ("given", "kept", "is_told"),
    [
        ({"instrumentationLibrary": {"name": "old"}}, "old", False),
        ({"scope": {"name": "new"}, "instrumentationLibrary": {"name": "old"}}, "new", False),
        ({"instrumentationLibrary": {"name": "old", "version": 1}}, "", True),
    ],
)
def test_the_former_name_of_a_scope_yields_to_todays(given, kept, is_told):
    body, dropped = json.dumps({"resourceLogs": [{"scopeLogs": [given]}]}), set()
    message = received(Signal.LOGS, from_json(Signal.LOGS, body.encode(), dropped)).message()
    assert (message.resource_logs[0].scope_logs[0].scope.name, bool(dropped)) == (kept, is_told)


@pytest.mark.parametrize(
    ("signal", "item", "message"),
    [
        (Signal.TRACES, delimited(2, b"\x01" * 9), "invalid length for SpanID"),
        (Signal.LOGS, delimited(1, b"\x01" * 16), "wrong wireType = 2 for field LogRecord.time_unix_nano"),
    ],
)
@pytest.mark.parametrize("group", [2, 1000])
def test_what_would_spoil_a_batch_for_the_next_collector_is_refused(signal, item, message, group):
    with pytest.raises(MalformedError, match=message):
        received(signal, request_with(item, group))


@pytest.mark.parametrize(
    ("record", "kept", "told"),
    [
        ({"severityNumber": "WARN"}, {"severityNumber": 13}, set()),
        ({"severityNumber": "LOUD"}, {}, {"an unknown name as severityNumber is dropped"}),
        ({"name": 5, "flags": 1}, {"flags": 1}, {"name of OTLP before 0.19 is malformed and dropped"}),
        ({"SeverityText": "x"}, {}, {"severityText in other letter case is dropped"}),
    ],
)
def test_json_values_are_kept_or_named(record, kept, told):
    body, dropped = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}), set()
    assert only_item(Signal.LOGS, from_json(Signal.LOGS, body.encode(), dropped)) == kept
    assert dropped == told


def test_json_of_another_signal_is_named():
    from_json(Signal.LOGS, b'{"resourceSpans": [{}]}', dropped := set())
    assert dropped == {"resourceSpans is dropped: this path takes resourceLogs"}


def test_zipkin_keeps_a_quoted_port_and_leaves_out_a_parent_of_zeros():
    body = b'[{"traceId": "1", "id": "2", "parentId": "0", "localEndpoint": "shop", "remoteEndpoint": {"port": "80"}}]'
    (span,) = spans_of_json(body)
    assert (span.local.service, span.remote.port) == ("shop", 80)
    assert not traces_of_json(body, 0, parses_tags=False).resource_spans[0].scope_spans[0].spans[0].parent_span_id
