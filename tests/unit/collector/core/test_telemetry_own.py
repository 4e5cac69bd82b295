"""What the collector tells of itself, and what it finds before it starts."""

import logging
import socket
from pathlib import Path

import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.registry import Registry
from sextant._systems.collector.catalog import Catalog
from sextant._systems.collector.collector import Collector, dry_run
from sextant._systems.collector.component import ComponentID, Payload, Signal
from sextant._systems.collector.config import CollectorConfig
from sextant._systems.collector.config_loader import load_config
from sextant._systems.collector.feature_gates import QUEUE_BATCHES, Gates
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.pipeline.graph import StartError
from sextant._systems.collector.receivers.stanza.pipeline import LogPipeline
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.telemetry import counted, settings_for, spans
from sextant._tools.testkit.telemetry_data import exporter, items, resources
from tests.support.collectors import backend

IDLE = "{receivers: {nop: }, exporters: {nop: }, service: {pipelines: {logs: {receivers: [nop], exporters: [nop]}}}}"


async def test_log_and_measurements_are_sent_with_the_resource(tmp_path: Path) -> None:
    async with backend() as behind:
        own = f"""
service::telemetry:
  resource: {{service.name: edge, team_name: red, service.version: null, service.instance.id: null}}
  metrics: {{readers: [periodic: &otlp {{exporter: {{otlp: {{protocol: http/protobuf, endpoint: "{behind.url}"}}}}}}]}}
  logs: {{processors: [batch: *otlp], output_paths: [{tmp_path}/log]}}
"""
        async with collector(IDLE, own, is_measured=True):
            logging.getLogger("sextant.telemetry.exporter.nop").warning("slow", extra={"seconds": 3})
    logs, metrics = (Payload(signal, behind.bodies[f"/v1/{signal}"]) for signal in (Signal.LOGS, Signal.METRICS))
    assert resources(logs)[0] == resources(metrics)[0] == {"service.name": "edge", "team_name": "red"}
    (record,) = (one for one in items(logs) if one["body"] == "slow")
    assert (record["severity_number"], record["attributes"]["seconds"]) == (13, "3")
    assert "msg=slow seconds=3" in (tmp_path / "log").read_text()


async def test_an_exporter_without_a_queue_counts() -> None:
    instruments = Instruments()
    await exporter("debug", "{}", settings_for("debug", instruments=instruments)).consume(spans("a", "b"))
    assert counted(instruments)["otelcol_exporter_sent_spans"] == 2


async def loaded(more: str, *gates: str) -> CollectorConfig:
    switched = Gates().on | dict.fromkeys(gates, True)
    return await load_config([f"yaml:{IDLE}", f"yaml:{more}"], Catalog(Registry(BUILTIN_FACTORIES)), switched)


async def test_validation_finds_a_component_in_the_wrong_pipeline() -> None:
    config = await loaded("processors: {interval: }\nservice::pipelines::logs::processors: [interval]")
    with pytest.raises(StartError, match='"logs": telemetry type is not supported'):
        await dry_run(config)


async def test_a_gate_gives_queues_their_batches() -> None:
    config = await loaded("exporters::otlp::endpoint: 127.0.0.1:0", QUEUE_BATCHES)
    assert config.encoded()["exporters"]["otlp"]["sending_queue"]["batch"]["min_size"] == 8192


@pytest.mark.parametrize(
    ("logs", "written"),
    [
        ("{level: info}", [*range(10), 109]),
        ("{sampling: {initial: 2, thereafter: 50}}", [0, 1, 51, 101]),
        ("{sampling: {initial: 1, thereafter: 0}}", [0]),
        ("{sampling: {enabled: false}}", [*range(120)]),
    ],
)
async def test_the_log_is_sampled_by_message(logs: str, written: list[int], caplog: pytest.LogCaptureFixture) -> None:
    clock = VirtualClock()
    running = Collector(clock, lambda _: None, Instruments())
    await running.apply(await loaded(f"service::telemetry::logs: {logs}"))
    loggers = [running.settings("receiver", ComponentID(name)).logger for name in "ab"]
    for _ in range(2):
        caplog.clear()
        for number in range(120):
            loggers[number % 2].error("line %d failed", number)
        for text in "xyz":
            loggers[0].error("%s", text)
        assert caplog.messages == [*(f"line {number} failed" for number in written), *"xyz"]
        await clock.advance(10)
    await running.stop()


def test_sampling_hides_no_warning_about_an_operator(caplog: pytest.LogCaptureFixture) -> None:
    settings = Collector(VirtualClock(), lambda _: None, Instruments()).settings("receiver", ComponentID("a"))
    LogPipeline([{"type": "noop", "typo": 1}] * 12, settings.logger)
    assert len(caplog.messages) == 12


@pytest.mark.parametrize("threshold", ["INFO", "ERROR"])
@pytest.mark.parametrize(("key", "value"), [("level", "debug"), ("encoding", "json")])
async def test_a_reload_names_the_log_settings_that_it_cannot_change(tmp_path, caplog, threshold, key, value) -> None:
    caplog.set_level(threshold, "sextant")
    file = tmp_path / "config.yaml"
    file.write_text("service::telemetry::logs: {level: INFO}")
    pipeline = "service::pipelines::logs: {receivers: [nop], exporters: [nop]}"
    async with collector("{receivers: {nop: }, exporters: {nop: }}", pipeline, f"file:{file}") as running:
        file.write_text("service::telemetry::logs: {level: info}")
        await running.service.reload()
        assert "a reload does not change" not in caplog.text
        file.write_text(f"service::telemetry::logs: {{{key}: {value}}}")
        await running.service.reload()
    assert caplog.text.count("a reload does not change") == caplog.text.count(f"logs::{key}") == 1


async def test_a_reload_to_a_busy_metrics_port_says_that_the_new_pipelines_run(tmp_path, caplog) -> None:
    file = tmp_path / "config.yaml"
    file.write_text("service::telemetry::metrics::level: none")
    with socket.create_server(("127.0.0.1", 0)) as busy:
        reader = {"pull": {"exporter": {"prometheus": {"host": "127.0.0.1", "port": busy.getsockname()[1]}}}}
        async with collector(IDLE, f"file:{file}", is_measured=True) as running:
            file.write_text(
                "exporters::sink:\nservice::pipelines::logs::exporters: [sink]\n"
                f"service::telemetry::metrics::readers: [{reader}]"
            )
            await running.service.reload()
            assert running.component("exporter", "sink")
        assert "the new pipelines run, but service::telemetry::metrics cannot be applied" in caplog.text
        with pytest.raises(OSError, match="in use"):
            async with collector(IDLE, f"file:{file}", is_measured=True):
                pass


@pytest.mark.parametrize(
    ("threshold", "level", "is_named"),
    [("INFO", "debug", True), ("ERROR", "warn", True), ("WARNING", "warn", False), ("DEBUG", "info", False)],
)
async def test_a_log_level_that_is_not_in_force_is_named(caplog, threshold, level, is_named) -> None:
    caplog.set_level(threshold, "sextant")
    async with collector(IDLE, f"service::telemetry::logs::level: {level}"):
        assert ("use --log-level" in caplog.text) == is_named


@pytest.mark.parametrize(("paths", "is_named"), [("[stdout]", True), ("[stderr]", False)])
async def test_error_output_paths_are_warned_of(caplog, paths, is_named) -> None:
    async with collector(IDLE, f"service::telemetry::logs::error_output_paths: {paths}"):
        assert ("logs::error_output_paths has no effect" in caplog.text) == is_named
