import pytest
from opentelemetry.proto.metrics.v1 import metrics_pb2

from sextant._systems.collector.pdata.batches import halves, merged, split_bytes, split_items
from sextant._systems.collector.pdata.payload import Payload
from sextant._systems.collector.pdata.signal import Signal
from sextant._tools.testkit.telemetry import spans


def names(payload: Payload) -> list[str]:
    return [
        span.name
        for group in payload.message().resource_spans
        for scope in group.scope_spans
        for span in scope.spans
        if group.resource.attributes[0].value.string_value == "shop"
    ]


def test_a_batch_is_cut_where_it_is_too_large() -> None:
    batch = merged([spans("a", "b", service="shop"), spans(*"cdefgh", service="shop"), spans("i", service="shop")])
    assert batch.counts == (2, 6, 1)
    pieces = split_items(batch, 4)
    assert [names(piece) for piece in pieces] == [list("abcd"), list("efgh"), ["i"]]
    assert [piece.item_count for piece in pieces] == [4, 4, 1]
    assert [names(piece) for piece in split_items(batch, 100)] == [list("abcdefghi")]


def test_a_metric_is_cut_between_its_points() -> None:
    message = metrics_pb2.MetricsData()
    scope = message.resource_metrics.add(schema_url="s").scope_metrics.add()
    scope.scope.name = "lib"
    for name in ("x", "y"):
        metric = scope.metrics.add(name=name, unit="ms")
        metric.sum.is_monotonic = True
        for value in range(5):
            metric.sum.data_points.add(as_int=value)
    pieces = split_items(Payload.of(Signal.METRICS, message), 4)
    assert [piece.item_count for piece in pieces] == [4, 4, 2]
    found = [
        (group.schema_url, scope.scope.name, metric.name, metric.unit, metric.sum.is_monotonic, point.as_int)
        for piece in pieces
        for group in piece.message().resource_metrics
        for scope in group.scope_metrics
        for metric in scope.metrics
        for point in metric.sum.data_points
    ]
    assert found == [("s", "lib", name, "ms", True, value) for name in ("x", "y") for value in range(5)]


@pytest.mark.parametrize("most", [1, 100, 300, 10**6])
def test_bytes_are_bounded_as_far_as_items_allow(most: int) -> None:
    batch = merged([spans(*"abcdefgh", service="shop"), spans("i", service="shop")])
    pieces = split_bytes(batch, most)
    assert "".join("".join(names(piece)) for piece in pieces) == "abcdefghi"
    assert all(piece.size <= most or piece.item_count == 1 for piece in pieces)


def test_halves_part_a_batch_between_requests() -> None:
    first, second = halves(merged([spans("a", service="shop"), spans("b", "c", service="shop")]))
    assert (first.counts, second.counts) == ((1,), (2,))
