import pytest
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.metrics.v1 import metrics_pb2
from opentelemetry.proto.trace.v1 import trace_pb2

from sextant._systems.collector.pdata.payload import Client, Payload
from sextant._systems.collector.pdata.signal import Signal


def traces(*names: str) -> trace_pb2.TracesData:
    message = trace_pb2.TracesData()
    group = message.resource_spans.add(schema_url="s")
    group.resource.attributes.add(key="service.name").value.string_value = "shop"
    scope = group.scope_spans.add()
    for name in names:
        scope.spans.add(name=name, trace_id=b"t" * 16)
    return message


def metrics() -> metrics_pb2.MetricsData:
    message = metrics_pb2.MetricsData()
    scope = message.resource_metrics.add().scope_metrics.add()
    for kind, points in (("gauge", 1), ("sum", 2), ("histogram", 3), ("exponential_histogram", 4), ("summary", 5)):
        data = getattr(scope.metrics.add(name=kind), kind)
        for _ in range(points):
            data.data_points.add(time_unix_nano=1)
    scope.metrics.add(name="empty")
    return message


def test_items_are_counted_alike_in_bytes_and_in_messages() -> None:
    logs = logs_pb2.LogsData()
    logs.resource_logs.add().scope_logs.add().log_records.add(severity_text="x")
    for signal, message, count in (
        (Signal.TRACES, traces("a", "b"), 2),
        (Signal.METRICS, metrics(), 15),
        (Signal.LOGS, logs, 1),
    ):
        assert Payload.of(signal, message).item_count == count
        assert Payload(signal, [message.SerializeToString()]).item_count == count


def test_parts_keep_their_borders_and_are_one_message() -> None:
    parts = [traces("a").SerializeToString(), traces("b", "c").SerializeToString()]
    payload = Payload(Signal.TRACES, parts)
    assert payload.counts == (1, 2)
    assert payload.size == sum(map(len, parts))
    assert [scope.spans[0].name for group in payload.message().resource_spans for scope in group.scope_spans] == [
        "a",
        "b",
    ]


def test_a_change_leaves_the_payload_as_it_was() -> None:
    payload = Payload.of(Signal.TRACES, traces("a"), Client("10.0.0.1:5"))
    message = payload.editable()
    message.resource_spans[0].scope_spans[0].spans[0].name = "changed"
    changed = payload.replaced(message)
    assert payload.message().resource_spans[0].scope_spans[0].spans[0].name == "a"
    assert changed.message().resource_spans[0].scope_spans[0].spans[0].name == "changed"
    assert changed.client.address == "10.0.0.1:5"


def test_what_is_passed_on_is_decoded_once() -> None:
    payload = Payload.of(Signal.TRACES, traces("a"))
    first = payload.editable()
    second = payload.replaced(first)
    assert second.editable() is first
    with pytest.raises(RuntimeError, match="passed on"):
        _ = second.parts


def test_a_shared_payload_gives_nobody_its_message() -> None:
    message = traces("a")
    payload = Payload.of(Signal.TRACES, traces("a")).replaced(message).shared()
    mine = payload.editable()
    assert mine is not message
    assert mine == message
    assert payload.message() is message


def test_resources_are_changed_while_spans_stay_bytes() -> None:
    payload = Payload(Signal.TRACES, [traces("a").SerializeToString(), traces("b").SerializeToString()])
    assert payload.resources().resources[0].resource.attributes[0].value.string_value == "shop"
    message = payload.editable_resources()
    for entry in message.resources:
        entry.resource.attributes.add(key="env").value.string_value = "test"
    changed = payload.replaced(message)
    assert changed.item_count == 2
    groups = changed.message().resource_spans
    assert [[a.key for a in group.resource.attributes] for group in groups] == [["service.name", "env"]] * 2
    assert groups[1].scope_spans[0].spans[0].name == "b"
    assert groups[1].schema_url == "s"
