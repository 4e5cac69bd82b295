"""An unexpected exception in a connector, an exporter or ``log_dedup`` costs one item, and repeats no other."""

import json
import re
import sqlite3
from contextlib import closing
from dataclasses import replace
from pkgutil import resolve_name

import pytest
from google.protobuf.message import Message

from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.component import Level, PermanentError, Signal
from sextant._systems.collector.errors import is_retryable
from sextant._systems.collector.exporters.otlp.exporter import OTLPClient
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.net.compression import decompress
from sextant._systems.collector.ottl.context import Context
from sextant._systems.collector.ottl.functions.standard import CONVERTERS
from sextant._systems.collector.pdata import engine
from sextant._systems.collector.pdata.otlp_json import to_json
from sextant._tools.testkit.http_stub import answering
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import Sink, counted, settings_for, spans
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, exporter, items, payload, processor
from tests.support.telemetry import all_items, bodies, points, started

NAMES = ("item_a", "item_bad", "item_b", "item_bad2", "item_c")
SOUND = ["item_a", "item_b", "item_c"]
SHOP = {"service.name": "shop"}
NO_QUEUE = "sending_queue: {enabled: false}"


def shown(value):
    if isinstance(value, Context):
        return repr([getattr(value, role, None) for role in ("span", "log")])
    return repr(value) if isinstance(value, Message | str) else repr(getattr(value, "metric", ""))


@pytest.fixture
def faulty(monkeypatch):
    """Make a function of the package fail whenever one of its arguments has ``item_bad`` in it."""

    def patch(path):
        original = resolve_name(f"sextant._systems.collector.{path}")

        def failing(*arguments, **keywords):
            if any("item_bad" in shown(argument) for argument in arguments):
                raise KeyError("a fault")
            return original(*arguments, **keywords)

        monkeypatch.setattr(f"sextant._systems.collector.{path}", failing)

    return patch


@pytest.fixture
def decoded_engine(monkeypatch):
    monkeypatch.setattr(engine, "preferred", engine.Engine.DECODED)


def dropped(caplog):
    return [record.dropped_items for record in caplog.records if record.exc_info]


def names_in(text):
    return re.findall(r"item_[a-z]+", text)


def gauges():
    return payload(Signal.METRICS, [{"name": name, "gauge": {"data_points": [{"as_int": 1}]}} for name in NAMES])


@pytest.mark.usefixtures("decoded_engine")
async def test_count(faulty, caplog):
    faulty("connectors.count.count.Definition.attributes")
    sink = PipelineSinks()
    await connector("count", "", Signal.TRACES, Signal.METRICS, sink).consume(spans(*NAMES))
    assert points(sink) == [("trace.span.count", {}, 3)]
    assert dropped(caplog) == [2]


async def test_the_error_of_a_condition_is_no_fault():
    config = """logs: {long: {conditions: ['Len(body) > 3']}}"""
    with pytest.raises(PermanentError, match="target arg must be"):
        await connector("count", config, Signal.LOGS, Signal.METRICS, PipelineSinks()).consume(
            payload(Signal.LOGS, [{}])
        )


@pytest.mark.parametrize("needs", [Level.COUNT, Level.FULL])
async def test_span_metrics(needs, faulty, caplog):
    faulty("connectors.span_metrics.span_metrics.SpanMetrics._adjusted")
    sink = PipelineSinks()
    config = "{aggregation_temporality: AGGREGATION_TEMPORALITY_DELTA, histogram: {disable: true}}"
    stage = connector("span_metrics", config, Signal.TRACES, Signal.METRICS, sink)
    stage.needs = needs
    await stage.consume(spans(*NAMES, "item_a", **SHOP))
    await stage.stop()
    assert {labels["span.name"]: n for _, labels, n in points(sink)} == {"item_a": 2, "item_b": 1, "item_c": 1}
    assert dropped(caplog) == [2]


@pytest.mark.usefixtures("decoded_engine")
async def test_service_graph(faulty, caplog):
    faulty("connectors.service_graph.service_graph._seconds")
    calls = [
        {"name": name, "kind": 3, "trace_id": "1" * 32, "span_id": f"{number:016x}", "attributes": {"db.name": "db"}}
        for number, name in enumerate(NAMES, 1)
    ]
    sink = PipelineSinks()
    stage = connector("service_graph", "metrics_flush_interval: 0s", Signal.TRACES, Signal.METRICS, sink)
    await stage.consume(payload(Signal.TRACES, calls, SHOP))
    assert [point["as_int"] for point in items(sink.payloads[0])[0]["sum"]["data_points"]] == [3]
    assert dropped(caplog) == [2]


@pytest.mark.usefixtures("decoded_engine")
async def test_routing_sends_a_faulty_item_nowhere(faulty, caplog):
    faulty("connectors.routing.routing.Routing._matches")
    sink = PipelineSinks("traces/a", "traces/rest")
    route = {"context": "span", "condition": 'name == "item_b"', "pipelines": ["traces/a"]}
    config = json.dumps({"table": [route], "default_pipelines": ["traces/rest"]})
    await connector("routing", config, Signal.TRACES, Signal.TRACES, sink).consume(spans(*NAMES))
    routed = [[item["name"] for item in all_items(one)] for one in sink.sinks.values()]
    assert routed == [["item_b"], ["item_a", "item_c"]]
    assert dropped(caplog) == [2]


async def test_otlp_json(faulty, caplog):
    faulty("connectors.otlp_json.factory.payload_of")
    sink, lines = PipelineSinks(), [{"body": to_json(spans(name).message()).decode()} for name in NAMES]
    await connector("otlp_json", "", Signal.LOGS, Signal.TRACES, sink).consume(payload(Signal.LOGS, lines))
    assert [item["name"] for item in all_items(sink)] == SOUND
    assert dropped(caplog) == [2]


@pytest.mark.parametrize(
    "path", ["processors.log_dedup.processor.LogDedup._key", "ottl.statements.ConditionSequence.matches"]
)
@pytest.mark.usefixtures("decoded_engine")
async def test_log_dedup(path, faulty, caplog):
    faulty(path)
    sink = Sink()
    stage = processor("log_dedup", """conditions: ['body != "item_c"']""", Signal.LOGS, sink)
    await stage.consume(payload(Signal.LOGS, [{"body": name} for name in (*NAMES, "item_a")]))
    await stage.stop()
    assert bodies(sink) == ["item_c", "item_a", "item_b"]
    assert [item["attributes"]["log_count"] for item in all_items(sink)[1:]] == [2, 1]
    assert dropped(caplog) == [2]


@pytest.mark.parametrize("type_", ["count", "routing", "log_dedup"])
async def test_a_fault_in_a_planned_condition(type_, monkeypatch, caplog):
    monkeypatch.setattr(engine, "preferred", engine.Engine.ENCODED)
    lengths = {name: len(name) for name in SOUND}
    monkeypatch.setitem(CONVERTERS, "Len", replace(CONVERTERS["Len"], call=lengths.__getitem__))
    sink = PipelineSinks("logs/a")
    if type_ == "count":
        stage = connector(type_, "logs: {n: {conditions: ['Len(body) > 0']}}", Signal.LOGS, Signal.METRICS, sink)
    elif type_ == "routing":
        config = "{table: [{condition: 'Len(log.body) > 0', pipelines: [logs/a]}], default_pipelines: [logs/a]}"
        stage = connector(type_, config, Signal.LOGS, Signal.LOGS, sink)
        sink = sink.sinks["logs/a"]
    else:
        stage = processor(type_, "conditions: ['Len(body) > 0']", Signal.LOGS, sink)
    await stage.consume(payload(Signal.LOGS, [{"body": name} for name in NAMES]))
    await stage.stop()
    assert points(sink) == [("n", {}, 3)] if type_ == "count" else bodies(sink) == SOUND
    assert dropped(caplog) == [2]


async def export(type_, config, sent, caplog):
    """Export a payload, and check that two of its five items are logged and counted as failed."""
    instruments = Instruments()
    async with started(exporter(type_, config, settings_for(type_, instruments=instruments))) as stage:
        await stage.consume(sent)
    totals = counted(instruments)
    assert sum(value for name, value in totals.items() if "_sent_" in name) == 3
    assert sum(value for name, value in totals.items() if "_send_failed_" in name) == 2
    assert dropped(caplog) == [2]


@pytest.mark.parametrize("queue", [NO_QUEUE, ""])
async def test_otlp_http_sends_the_others_in_one_request(queue, faulty, caplog):
    faulty("exporters.otlphttp.exporter.to_json")
    async with answering({"/v1/traces": ""}) as server:
        config = f"{{endpoint: '{server.url}', encoding: json, compression: none, {queue}}}"
        await export("otlphttp", config, spans(*NAMES), caplog)
    assert [names_in(request.body.decode()) for request in server.requests] == [SOUND]


async def test_remote_write(faulty, caplog):
    faulty("exporters.prometheusremotewrite.translation.Translator._add_metric")
    async with answering({"/write": ""}) as server:
        await export("prometheus_remote_write", f"endpoint: {server.url}/write", gauges(), caplog)
    assert [names_in(repr(decompress("snappy", request.body, 1 << 20))) for request in server.requests] == [SOUND]


async def test_file_writes_no_group_twice(faulty, caplog, tmp_path):
    faulty("exporters.file.exporter.to_json")
    sent = spans(*NAMES[:1], team="first").replaced(spans(*NAMES[:1], team="first").editable())
    sent.message().MergeFrom(spans(*NAMES[1:], team="second").message())
    config = f"{{path: '{tmp_path}/*.json', group_by: {{enabled: true, resource_attribute: team}}}}"
    await export("file", config, sent, caplog)
    assert [names_in(path.read_text()) for path in sorted(tmp_path.iterdir())] == [SOUND[:1], SOUND[1:]]


async def test_debug(faulty, caplog, tmp_path):
    faulty("exporters.debug.exporter.summary")
    config = f"{{verbosity: normal, use_internal_logger: false, output_paths: ['{tmp_path}/out']}}"
    await export("debug", config, spans(*NAMES), caplog)
    assert names_in((tmp_path / "out").read_text()) == SOUND


async def test_load_balancing(faulty, caplog, monkeypatch):
    async def push(_client, pushed):
        sink.payloads.append(pushed)

    sink = Sink()
    faulty("exporters.loadbalancing.routing._key")
    monkeypatch.setattr(OTLPClient, "push", push)
    config = f"{{protocol: {{otlp: {{}}}}, resolver: {{static: {{hostnames: ['127.0.0.1:{free_port()}']}}}}}}"
    async with started(exporter("loadbalancing", config)) as stage:
        await stage.consume(spans(*NAMES))
    assert [item["name"] for item in all_items(sink)] == SOUND
    assert dropped(caplog) == [2]


async def test_explorer(faulty, caplog, tmp_path):
    faulty("exporters.explorer.rows._text")
    async with started(exporter("explorer", f"{{directory: {tmp_path}, endpoint: '127.0.0.1:0'}}")) as stage:
        await stage.consume(payload(Signal.LOGS, [{"body": name} for name in NAMES]))
    with closing(sqlite3.connect(stage._store.path)) as database:
        assert [body for (body,) in database.execute("SELECT body FROM logs")] == SOUND
    assert dropped(caplog) == [2]


@pytest.mark.parametrize("path", ["accumulator.identity", "families.Families._add_series"])
async def test_prometheus(path, faulty, caplog):
    faulty(f"exporters.prometheus.{path}")
    port = free_port()
    async with started(exporter("prometheus", f"endpoint: 127.0.0.1:{port}")) as stage:
        await stage.consume(gauges())
        client = HttpClient(f"http://127.0.0.1:{port}")
        page = (await client.request("GET", "/metrics")).body.decode()
        await client.close()
    assert re.findall(r"^item_\w+", page, re.MULTILINE) == SOUND
    assert dropped(caplog) == [2]


async def test_a_fault_after_sending_is_neither_repeated_nor_retryable(monkeypatch):
    def fail(*_arguments, **_keywords):
        raise KeyError("a fault")

    monkeypatch.setattr("sextant._systems.collector.exporters.otlphttp.exporter.error_of_http", fail)
    async with (
        answering({}) as server,
        started(exporter("otlphttp", f"{{endpoint: '{server.url}', {NO_QUEUE}}}")) as stage,
    ):
        with pytest.raises(KeyError) as raised:
            await stage.consume(spans(*SOUND))
    assert not is_retryable(raised.value)
    assert len(server.requests) == 1
