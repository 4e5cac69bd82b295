"""Files, the debug exporter's text, and which back end gets what."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import zstandard
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.metrics.v1 import metrics_pb2
from opentelemetry.proto.trace.v1 import trace_pb2

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Payload, Signal
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.exporters.debug.exporter import DebugConfig, DebugExporter
from sextant._systems.collector.exporters.file.config import FileConfig
from sextant._systems.collector.exporters.file.exporter import FileExporter
from sextant._systems.collector.exporters.loadbalancing.config import LoadBalancingConfig
from sextant._systems.collector.exporters.loadbalancing.exporter import LoadBalancer
from sextant._systems.collector.exporters.loadbalancing.hash_ring import Ring
from sextant._systems.collector.exporters.loadbalancing.routing import parts
from sextant._systems.collector.pdata.batches import merged
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.telemetry import settings_for, spans
from sextant._tools.testkit.telemetry_data import exporter


async def written(keys: dict[str, Any], *payloads: Payload) -> None:
    clock = VirtualClock()
    exporter = FileExporter(decode(keys, FileConfig), settings_for("file", clock=clock))
    async with StandaloneHost("file", clock) as host:
        await exporter.start(host)
        for payload in payloads:
            await exporter.consume(payload)
            await clock.advance(1)
        await exporter.stop()


async def test_a_file_has_one_request_a_line(tmp_path: Path) -> None:
    file = tmp_path / "out.json"
    await written({"path": str(file)}, spans("a"), spans("b"))
    lines = [json.loads(line) for line in file.read_text().splitlines()]
    found = [line["resourceSpans"][0]["scopeSpans"][0]["spans"][0] for line in lines]
    assert [(span["name"], span["spanId"]) for span in found] == [("a", "0000000000000001"), ("b", "0000000000000001")]
    assert file.stat().st_mode & 0o777 == 0o600


async def test_the_exporter_that_a_reload_replaces_does_not_corrupt_the_file(tmp_path: Path) -> None:
    file, clock = tmp_path / "out.json", VirtualClock()
    old = FileExporter(decode({"path": str(file)}, FileConfig), settings_for("file"))
    async with StandaloneHost("file", clock) as host:
        await old.start(host)
        await old.consume(spans("emptied" * 100))
        await clock.advance(1)
        await old.consume(spans("old"))
        await written({"path": str(file)}, spans("new"))
        await old.stop()
    lines = map(json.loads, file.read_text().splitlines())
    assert [line["resourceSpans"][0]["scopeSpans"][0]["spans"][0]["name"] for line in lines] == ["new", "old"]


async def test_a_flush_interval_of_zero_is_one_second(tmp_path: Path) -> None:
    file, clock = tmp_path / "out.json", VirtualClock()
    exporter = FileExporter(decode({"path": str(file), "flush_interval": 0}, FileConfig), settings_for("file"))
    async with StandaloneHost("file", clock) as host:
        await exporter.start(host)
        await exporter.consume(spans("a"))
        await clock.advance(1)
        seen = file.read_text()
        await exporter.stop()
    assert seen.count("\n") == 1


async def test_protobuf_has_its_length_in_front(tmp_path: Path) -> None:
    file = tmp_path / "out.bin"
    await written({"path": str(file), "format": "proto", "compression": "zstd"}, spans("a"))
    data = file.read_bytes()
    assert int.from_bytes(data[:4], "big") == len(data) - 4
    message = trace_pb2.TracesData.FromString(zstandard.ZstdDecompressor().decompress(data[4:]))
    assert message == spans("a").message()


async def test_full_files_are_exchanged_and_old_ones_removed(tmp_path: Path) -> None:
    keys = {"path": str(tmp_path / "out.json"), "rotation": {"max_megabytes": 1, "max_backups": 2}}
    await written(keys, *(spans("x" * 600_000) for _ in range(6)))
    assert len(list(tmp_path.glob("out-*.json"))) == 2
    assert (tmp_path / "out.json").stat().st_size < 1 << 20


async def test_a_sender_chooses_a_file_only_below_the_path(tmp_path: Path) -> None:
    keys = {"path": f"{tmp_path}/in/*.json", "group_by": {"enabled": True, "resource_attribute": "team"}}
    await written(keys, spans("a", team="shop"), spans("b", team="../../evil"), spans("c"))
    found = {str(file.relative_to(tmp_path)) for file in tmp_path.rglob("*.json")}
    assert found == {"in/shop.json", "in/evil.json", "in/MISSING.json"}


async def test_debug_shows_as_much_as_is_wanted(capsys: pytest.CaptureFixture[str]) -> None:
    metrics = metrics_pb2.MetricsData()
    metric = metrics.resource_metrics.add().scope_metrics.add().metrics.add(name="latency", unit="s")
    point = metric.histogram.data_points.add(count=3, sum=1.5, explicit_bounds=[1], bucket_counts=[2, 1])
    point.attributes.add(key="route").value.string_value = "/"
    for verbosity in ("basic", "normal", "detailed"):
        config = DebugConfig(verbosity=verbosity, use_internal_logger=False)
        exporter = DebugExporter(config, settings_for("debug"))
        async with StandaloneHost("debug") as host:
            await exporter.start(host)
            await exporter.consume(spans("a", service="shop"))
            await exporter.consume(Payload.of(Signal.METRICS, metrics))
            await exporter.stop()
    text = capsys.readouterr().out
    assert text.startswith("Traces resource spans=1 spans=1\nMetrics resource metrics=1 data points=1\nTraces")
    assert f"\nScopeTraces #0\na {b't'.hex() * 16} 0000000000000001\n" in text
    assert "\nlatency{route=/} count=3 sum=1.5 le1=2 1\n" in text
    assert "\n    Name           : a\n    Kind           : Unspecified\n" in text
    assert "\nCount: 3\nSum: 1.500000\nExplicitBounds #0: 1.000000\nBuckets #0, Count: 2\n" in text


def test_few_keys_move_when_a_back_end_comes() -> None:
    before, after = Ring(["a:1", "b:1", "c:1"]), Ring(["a:1", "b:1", "c:1", "d:1"])
    keys = [number.to_bytes(16, "big") for number in range(5000)]
    moved = {after.endpoint_for(key) for key in keys if before.endpoint_for(key) != after.endpoint_for(key)}
    share = sum(before.endpoint_for(key) != after.endpoint_for(key) for key in keys) / len(keys)
    assert moved == {"d:1"}
    assert 0.1 < share < 0.4


def test_a_payload_is_parted_by_trace_or_by_service() -> None:
    message = spans("a", "b", "c", service="x").editable()
    for number, span in enumerate(message.resource_spans[0].scope_spans[0].spans):
        span.trace_id = bytes([number % 2]) * 16
    payload = merged([Payload.of(Signal.TRACES, message), spans("d", **{"service.name": "shop"})])
    by_trace = parts(payload, "", [])
    assert {key[:1]: piece.item_count for key, piece in by_trace.items()} == {b"\0": 2, b"\1": 1, b"t": 1}
    assert {key: piece.item_count for key, piece in parts(payload, "service", []).items()} == {b"": 3, b"shop": 1}


@pytest.mark.parametrize("key", ["metric", "streamID"])
def test_logs_are_parted_by_trace_under_a_key_of_metrics(key: Any) -> None:
    logs = logs_pb2.LogsData()
    logs.resource_logs.add().scope_logs.add(log_records=[{"trace_id": one * 16} for one in (b"a", b"b", b"a")])
    found = parts(Payload.of(Signal.LOGS, logs), key, [])
    assert {trace[:1]: piece.item_count for trace, piece in found.items()} == {b"a": 2, b"b": 1}


@pytest.mark.parametrize(
    ("key", "lacking"), [("metric", ["logs"]), ("streamID", ["logs"]), ("traceID", ["metrics"]), ("service", [])]
)
def test_a_routing_key_that_a_signal_lacks_is_warned_of(key: str, lacking: list[str], caplog) -> None:
    config = decode({"routing_key": key, "resolver": {"static": {"hostnames": ["127.0.0.1:1"]}}}, LoadBalancingConfig)
    LoadBalancer(config, replace(settings_for("loadbalancing"), signals=frozenset(Signal)))
    assert caplog.messages == [
        f"{signal} have no routing_key {key}, and are routed by their default" for signal in lacking
    ]


async def test_every_trace_reaches_one_back_end() -> None:
    receiver = 'receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}}}}\nexporters: {sink: }\n'
    behind = receiver + "service: {pipelines: {traces: {receivers: [otlp], exporters: [sink]}}}"
    async with collector(behind) as one, collector(behind) as two:
        names = ", ".join(f'"127.0.0.1:{running.address("otlp", "grpc")[1]}"' for running in (one, two))
        balancer = (
            f"{{protocol: {{otlp: {{tls: {{insecure: true}}}}}}, resolver: {{static: {{hostnames: [{names}]}}}}}}"
        )
        config = f"""
receivers: {{nop: }}
exporters: {{loadbalancing: {balancer}}}
service: {{pipelines: {{traces: {{receivers: [nop], exporters: [loadbalancing]}}}}}}
"""
        async with collector(config) as running:
            exporter: Any = running.component("exporter", "loadbalancing")
            message = spans(*map(str, range(200))).editable()
            for number, span in enumerate(message.resource_spans[0].scope_spans[0].spans):
                span.trace_id = (number // 2).to_bytes(16, "big")
            await asyncio.gather(*(exporter.consume(Payload.of(Signal.TRACES, message).shared()) for _ in range(3)))
        found = []
        for back in (one, two):
            groups = [g for payload in back.sinks["sink"].payloads for g in payload.message().resource_spans]
            found.append([span.trace_id for group in groups for scope in group.scope_spans for span in scope.spans])
        assert len(found[0]) + len(found[1]) == 600
        assert min(map(len, found)) > 60
        assert not set(found[0]) & set(found[1])


@pytest.mark.parametrize(("type_", "keys"), [("debug", ""), ("file", "path: unopened.json, ")])
def test_a_queue_without_effect_is_warned_of(type_: str, keys: str, caplog) -> None:
    for queue in ("", "sending_queue: {enabled: false}", "sending_queue: {storage: file_storage}"):
        exporter(type_, f"{{{keys}{queue}}}")
    assert caplog.messages == ["'sending_queue' has no effect: this exporter writes at once"]


@pytest.mark.parametrize(
    ("name", "keys"), [("span.name", {b"a", b"b"}), ("span.kind", {b"2", b"3"}), ("team", {b"red"})]
)
def test_routing_attributes_include_the_scope_and_a_spans_name_and_kind(name: str, keys: set[bytes]) -> None:
    message = spans("a", "b").editable()
    scope = message.resource_spans[0].scope_spans[0]
    scope.scope.attributes.add(key="team").value.string_value = "red"
    scope.spans[0].kind, scope.spans[1].kind = 2, 3
    assert set(parts(Payload.of(Signal.TRACES, message), "attributes", [name])) == keys


def test_routing_attributes_of_data_points_are_warned_of(caplog) -> None:
    keys = {"routing_key": "attributes", "routing_attributes": ["a"]}
    config = decode({**keys, "resolver": {"static": {"hostnames": ["127.0.0.1:1"]}}}, LoadBalancingConfig)
    LoadBalancer(config, replace(settings_for("loadbalancing"), signals=frozenset([Signal.METRICS])))
    assert "not of data points" in caplog.text
