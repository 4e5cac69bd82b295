"""The program as a user starts it: its words, its exit codes, its signals."""

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock

CONFIG = """
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}}}}
exporters: {nop: }
service:
  telemetry: {metrics: {level: none}}
  pipelines: {traces: {receivers: [otlp], exporters: [nop]}}
"""


def otelcol(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "sextant", "run", "otelcol", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)


def test_a_configuration_is_judged_by_exit_code_and_words(tmp_path: Path) -> None:
    file = tmp_path / "collector.yaml"
    file.write_text(CONFIG)
    found = otelcol("validate", f"--config={file}")
    assert (found.returncode, found.stdout, found.stderr) == (0, "", "")
    found = otelcol("validate", "--config", str(file), "--set=receivers.otlp.protocols.grpc.nope=1")
    assert found.returncode == 1
    assert found.stderr.startswith("Error: failed to get config: cannot unmarshal the configuration: decoding failed")
    assert "'protocols.grpc' has invalid keys: nope (valid values: [" in found.stderr


def test_secrets_are_printed_when_they_are_asked_for(tmp_path: Path) -> None:
    file = tmp_path / "collector.yaml"
    file.write_text(
        CONFIG.replace("nop: }", 'otlp: {endpoint: "x:1", headers: {k: geheim}}}').replace("[nop]", "[otlp]")
    )
    assert "geheim" not in otelcol("print-config", "--config", str(file)).stdout
    assert "geheim" in otelcol("print-config", "--config", str(file), "--mode=unredacted").stdout


def test_validation_that_cannot_be_turned_off_is_warned_of() -> None:
    found = otelcol("print-config", "--config=yaml:exporters::nop:", "--validate=false")
    assert found.returncode == 1
    assert found.stderr.startswith("warning: --validate=false has no effect in Sextant\nError: invalid configuration")


@pytest.mark.slow
async def test_signals_reload_and_end_it(tmp_path: Path) -> None:
    file, log = tmp_path / "collector.yaml", tmp_path / "log"
    file.write_text(CONFIG)
    with log.open("wb") as output:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "sextant", "run", "otelcol", "--config", str(file), stderr=output
        )

    async def said(text: str) -> None:
        while text not in log.read_text():
            assert process.returncode is None, log.read_text()
            await SystemClock().sleep(0.05)

    await said("Everything is ready")
    file.write_text(CONFIG.replace("nop", "debug"))
    process.send_signal(signal.SIGHUP)
    await said("Config updated")
    file.write_text("nonsense")
    process.send_signal(signal.SIGHUP)
    await said("the new configuration cannot be used, the old one stays: failed to get config")
    process.terminate()
    assert await process.wait() == 0
