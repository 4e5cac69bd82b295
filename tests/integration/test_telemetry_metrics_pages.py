"""The real Prometheus accepts the collector's own metrics with every component at work, and the exporter's page."""

import json
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.registry import Registry
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.component import Signal
from sextant._systems.collector.config import PrometheusReader
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.confmap.providers import from_environment
from sextant._systems.collector.confmap.resolver import Resolver
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.self_telemetry.exposition import exposition, measure_process
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import settings_for
from sextant._tools.testkit.telemetry_conformance import cases
from sextant._tools.testkit.telemetry_data import payload
from tests.support.collectors import post
from tests.support.peers import needs_peer
from tests.support.promtool import assert_prometheus_accepts
from tests.support.telemetry import started

pytestmark = needs_peer("promtool")
INPUTS = yaml.safe_load((Path(__file__).parents[1] / "conformance/otelcol/inputs.yaml").read_text())


async def test_the_self_metrics_of_every_component(tmp_path, monkeypatch):
    for name, value in {"KUBECONFIG": tmp_path / "none", "KUBERNETES_SERVICE_HOST": "", "DOCKER_HOST": ""}.items():
        monkeypatch.setenv(name, str(value))
    instruments = Instruments()
    measure_process(instruments, lambda: 1.0)
    environ = from_environment({"TELEMETRY_TEST_DIRECTORY": str(tmp_path)}, settings_for("test").logger)
    for case in cases(Registry(BUILTIN_FACTORIES)):
        config = decode(await Resolver([], {"env": environ}).expand(dict(case.raw or {})), case.factory.config)
        meter = instruments.meter({case.section[:-1]: f'{case.id}/"\\é'})
        for arguments in case._arguments({}):
            arguments["settings"] = replace(arguments["settings"], meter=meter)
            # A configuration may suit only some signals, or need a cluster.
            with suppress(ValueError, SextantError):
                async with started(case.factory.create(config, arguments)) as component:
                    signal = arguments.get("source") or arguments.get("signal")
                    if signal in INPUTS:
                        await component.consume(payload(signal, INPUTS[signal], {"service.name": "shop"}))
    names = {instrument.name.split("_")[1] for instrument in instruments}
    assert names >= {"receiver", "processor", "exporter", "connector", "deltatocumulative"}
    about = {"service.name": "a", "service_name": "b", "1st": "line\nend"}
    for reader in (PrometheusReader(), PrometheusReader(without_units=False, without_type_suffix=False)):
        assert_prometheus_accepts(exposition(instruments, reader, about))


@pytest.mark.parametrize("strategy", ["UnderscoreEscapingWithSuffixes", "NoTranslation"])
async def test_both_pages_of_a_running_collector(strategy):
    own, exported = free_port(), free_port()
    config = f"""
    receivers: {{otlp: {{protocols: {{http: {{endpoint: "127.0.0.1:0"}}}}}}}}
    processors: {{filter: {{metric_conditions: ['metric.name == "changes"']}}, batch: {{timeout: 0s}}}}
    exporters:
      prometheus:
        endpoint: 127.0.0.1:{exported}
        translation_strategy: {strategy}
        resource_constant_labels: {{included: ["*"]}}
    service:
      telemetry: {{metrics: {{readers: [{{pull: {{exporter: {{prometheus: {{host: 127.0.0.1, port: {own}}}}}}}}}]}}}}
      pipelines: {{metrics: {{receivers: [otlp], processors: [filter, batch], exporters: [prometheus]}}}}
    """
    odd = {"le": "x", "quantile": "x", "__name__": "x", "a.b": '"\\\n', "a_b": "é", "1": "x", "job": "x", "a:b": "x"}
    metrics = json.loads(json.dumps(INPUTS["metrics"]))
    for metric in metrics:
        for point in next(data for data in metric.values() if isinstance(data, dict))["data_points"]:
            point["attributes"] = point.get("attributes", {}) | odd
    resource = {"service.name": "shop", "service.instance.id": "1", "host.name": "a", "host_name": "b", "__name__": "x"}
    async with collector(config, is_measured=True) as running, AsyncExitStack() as stack:
        assert (
            await post(running.address("otlp", "http")[1], "metrics", payload(Signal.METRICS, metrics, resource).data)
            == 200
        )
        for port, expected in ((own, "filtered"), (exported, "latency")):
            client = HttpClient(f"http://127.0.0.1:{port}")
            stack.push_async_callback(client.close)
            page = (await client.request("GET", "/metrics")).body.decode()
            assert expected in page
            assert_prometheus_accepts(page, expected)
