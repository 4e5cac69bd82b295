"""Calls between services."""

from typing import Any

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.meter import Instruments
from sextant._tools.testkit.telemetry import counted, settings_for
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, items, payload

CLIENT, SERVER, PRODUCER, CONSUMER = 3, 2, 4, 5
TRACE = "ab" * 16


def span(kind: int, id_: str, parent: str = "", seconds: int = 1, **fields: Any) -> dict[str, Any]:
    times = {"start_time_unix_nano": 10**9, "end_time_unix_nano": (1 + seconds) * 10**9}
    return {"trace_id": TRACE, "span_id": id_ * 8, "parent_span_id": parent * 8, "kind": kind, **times, **fields}


async def graph(
    config: str, *given: tuple[str, dict[str, Any]], instruments: Instruments | None = None
) -> dict[str, Any]:
    """Return the metrics after a minute."""
    next_, clock = PipelineSinks(), VirtualClock()
    settings = settings_for("service_graph", clock=clock, instruments=instruments)
    stage = connector("service_graph", config, Signal.TRACES, Signal.METRICS, next_, settings)
    async with StandaloneHost("test", clock) as host:
        await stage.start(host)
        for service, one in given:
            await stage.consume(payload(Signal.TRACES, [one], {"service.name": service, "zone": service[0]}))
        await clock.advance(61)
    return {item["name"].removeprefix("traces_service_graph_"): item for one in next_.payloads for item in items(one)}


def calls(found: dict[str, Any], name: str = "request_total") -> list[dict[str, Any]]:
    return [point["attributes"] for point in found[name]["sum"]["data_points"]] if name in found else []


async def test_client_and_server_make_a_call() -> None:
    spans = [("shop", span(CLIENT, "01", seconds=2)), ("stock", span(SERVER, "02", "01", status={"code": 2}))]
    for order in (spans, spans[::-1]):
        found = await graph("dimensions: [zone]", *order)
        about = {
            "client": "shop",
            "server": "stock",
            "connection_type": "",
            "failed": True,
            "client_zone": "s",
            "server_zone": "s",
        }
        assert calls(found) == calls(found, "request_failed_total") == [about]
        assert found["request_client"]["histogram"]["data_points"][0]["sum"] == 2.0
        assert found["request_server"]["histogram"]["data_points"][0]["sum"] == 1.0


async def test_databases_and_services_without_spans() -> None:
    found = await graph(
        "virtual_node_extra_label: true",
        ("shop", span(CLIENT, "01", attributes={"db.name": "orders"})),
        ("shop", span(CLIENT, "02", attributes={"peer.service": "mail"})),
        ("front", span(SERVER, "03")),
    )
    assert [(one["client"], one["server"], one["connection_type"], one["virtual_node"]) for one in calls(found)] == [
        ("shop", "orders", "database", ""),
        ("shop", "mail", "virtual_node", "server"),
        ("user", "front", "virtual_node", "client"),
    ]


async def test_messages_by_links() -> None:
    link = [{"trace_id": TRACE, "span_id": "01" * 8}]
    producer = ("shop", span(PRODUCER, "01"))
    consumers = [("mail", span(CONSUMER, "05", links=link)), ("stock", span(CONSUMER, "06", links=link))]
    for order in ([producer, *consumers], [*consumers, producer], [consumers[0], producer, consumers[1]]):
        found = await graph("{}", *order)
        assert sorted((one["client"], one["server"], one["connection_type"]) for one in calls(found)) == [
            ("shop", "mail", "messaging_system"),
            ("shop", "stock", "messaging_system"),
        ]


async def test_there_is_room_for_so_many_edges() -> None:
    instruments = Instruments()
    spans = [("shop", span(CLIENT, f"{number:02x}")) for number in range(1, 6)]
    found = await graph("{store: {max_items: 3}, virtual_node_peer_attributes: []}", *spans, instruments=instruments)
    assert found == {}
    numbers = counted(instruments)
    assert numbers["otelcol_connector_servicegraph_dropped_spans"] == 2
    assert numbers["otelcol_connector_servicegraph_total_edges"] == 3
    assert numbers["otelcol_connector_servicegraph_expired_edges"] == 3


async def test_mistakes() -> None:
    with pytest.raises(InvalidError, match="use either `latency_histogram_buckets`"):
        await graph("{latency_histogram_buckets: [1s], exponential_histogram_max_size: 5}")
