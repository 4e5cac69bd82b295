"""OTLP/JSON in lines: the receiver otlp_json_file and the connector otlp_json."""

import json

from sextant._systems.collector.component import Signal
from sextant._systems.collector.pdata.otlp_json import to_json
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.telemetry import Sink, spans
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, payload
from tests.support.collectors import eventually
from tests.support.telemetry import all_items, receiving

LINES = [
    to_json(spans("a", "b").message()),
    b"plain text",
    b'{"resourceSpans": [{"scopeSpans": [{"spans": [{"traceId": "xyz"}]}]}]}',
    to_json(payload(Signal.METRICS, [{"name": "m", "gauge": {"data_points": [{"as_int": 1}]}}]).message()),
    to_json(payload(Signal.LOGS, [{"body": '{"resourceSpans": []}'}]).message()),
    to_json(spans("c").message()),
]


async def test_each_line_goes_to_its_signal_and_a_bad_one_costs_only_itself(tmp_path, caplog):
    (tmp_path / "a.json").write_bytes(b"\r\n".join(LINES) + b"\n")
    sinks = {Signal.TRACES: Sink(), Signal.LOGS: Sink(), Signal.METRICS: Sink()}
    sinks[Signal.METRICS].error = KeyError("a fault")
    async with receiving("otlp_json_file", f"{{include: [{tmp_path}/*.json], start_at: beginning}}", sinks):
        await eventually(lambda: len(sinks[Signal.TRACES].payloads) == 2)
    assert [span["name"] for span in all_items(sinks[Signal.TRACES])] == ["a", "b", "c"]
    assert all_items(sinks[Signal.LOGS]) == [
        {"body": '{"resourceSpans": []}', "attributes": {"log.file.name": "a.json"}}
    ]
    assert caplog.text.count("A line is not an OTLP request") == 2


async def test_the_connector_unpacks_the_bodies_of_records(tmp_path):
    (tmp_path / "pod.log").write_bytes(b"\n".join(LINES) + b"\n")
    config = f"""
    receivers: {{file_log: {{include: [{tmp_path}/pod.log], start_at: beginning}}}}
    connectors: {{otlpjson: }}
    exporters: {{sink: }}
    service:
      pipelines:
        logs/raw: {{receivers: [file_log], exporters: [otlpjson]}}
        traces: {{receivers: [otlpjson], exporters: [sink]}}
        metrics: {{receivers: [otlpjson], exporters: [sink]}}
    """
    async with collector(config) as running:
        await eventually(lambda: len(all_items(running.sinks["sink"])) == 4)
    assert sorted(item["name"] for item in all_items(running.sinks["sink"])) == ["a", "b", "c", "m"]


async def test_the_connector_reads_a_body_that_was_parsed_into_a_map():
    sink = PipelineSinks()
    logs = payload(Signal.LOGS, [{"body": json.loads(LINES[0])}])
    await connector("otlp_json", "", Signal.LOGS, Signal.TRACES, sink).consume(logs)
    assert [span["name"] for span in all_items(sink)] == ["a", "b"]
