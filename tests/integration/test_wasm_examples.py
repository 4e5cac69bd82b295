"""The examples in Go: a monitor in the browser, and a camera's stage."""

import asyncio
import json
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import msgspec
import pytest

from sextant._cluster.addons.inference.config import InferenceConfig
from sextant._shared.foundation.formats import yamlio
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import CHECKOUT
from tests.support.effort import long_test
from tests.support.onnxmodels import model, put, serving
from tests.support.peers import peer
from tests.support.waits import becomes

pytestmark = [long_test, pytest.mark.timeout(900)]
MONITOR, STAGE = CHECKOUT / "examples/browser-monitor", CHECKOUT / "examples/camera-stage"


@contextmanager
def program(directory, *arguments):
    with subprocess.Popen([sys.executable, "-m", *map(str, arguments)], cwd=directory) as process:
        try:
            yield
        finally:
            process.terminate()


async def is_open(port):
    try:
        (await asyncio.open_connection("127.0.0.1", port))[1].close()
    except OSError:
        return False
    return True


@pytest.fixture
def monitored(tmp_path):
    """The example, built and running on free ports: those of the site, of OTLP and of the logs page."""
    ports = {usual: free_port() for usual in ("8080", "14318", "16687")}
    copy = Path(shutil.copytree(MONITOR, tmp_path / "monitor"))
    for file in (copy / "collector.yaml", copy / "site/index.html"):
        for usual, port in ports.items():
            file.write_text(file.read_text().replace(f":{usual}", f":{port}"))
    put(copy / "site/catalogue.json", json.dumps(list(range(20_000))).encode())
    path = f"{Path(peer('go')).parent}{os.pathsep}{os.environ['PATH']}"
    subprocess.run([MONITOR / "build", copy / "site"], check=True, env=os.environ | {"PATH": path})
    with ExitStack() as stack:
        stack.enter_context(program(copy, "sextant", "run", "otelcol", "--config", "collector.yaml"))
        stack.enter_context(program(copy / "site", "http.server", ports["8080"], "--bind", "127.0.0.1"))
        yield list(ports.values())


async def test_a_pages_requests_are_analysed_and_shown_as_logs(monitored, page, tmp_path):
    site, _, pages = monitored
    for port in monitored:
        await becomes(lambda port=port: is_open(port), seconds=300, pause=0.2)
    page.set_default_timeout(120_000)
    async with page.expect_console_message(lambda line: "cannot reach the collector" in line.text):
        await page.goto(f"http://127.0.0.1:{site}")  # not the origin that the receiver allows
    await page.goto(f"http://localhost:{site}/?session=secret")
    await page.click("#missing")
    await page.get_by_text("The server answered 404.").wait_for()
    await page.click("#repeated")
    await page.evaluate("load(['catalogue.json'])")

    async def bodies():
        found = await (await page.request.get(f"http://127.0.0.1:{pages}/api/v1/logs?service=shop-page")).text()
        assert "secret" not in found
        assert "127.0.0.1" not in found  # neither the refused origin's records, nor the monitor's own requests
        return [text for text in wanted if text in found]

    wanted = ["offers.json answered 404", "one of many requests", "catalogue.json has 128 kB of uncompressed text"]
    await becomes(bodies, wanted, seconds=120, pause=0.2)
    await page.goto(f"http://127.0.0.1:{pages}/logs")
    await page.locator(".log", has_text=f"http://localhost:{site}/offers.json answered 404").wait_for()
    await page.screenshot(path=tmp_path / "logs.png")


async def test_a_stage_in_go_scales_frames_and_reports_the_likely_classes(tmp_path):
    module, results = tmp_path / "stage.wasm", put(tmp_path / "results", b"")
    build = [peer("go"), "build", "-buildvcs=false", "-buildmode=c-shared", "-o", module, "."]
    subprocess.run(build, check=True, cwd=STAGE, env=os.environ | {"GOOS": "wasip1", "GOARCH": "wasm"})
    brightest_colour = """(uint8[n, 224, 224, 3] x) => (float[n, 3] y)
        { f = Cast<to = 1>(x) y = ReduceMean<axes = [1, 2], keepdims = 0>(f) }"""
    put(tmp_path / "models/mobilenet.onnx", model(brightest_colour))
    red, green, blue, grey = b"\xff\0\0", b"\0\xff\0", b"\0\0\xff", b"\x80\x80\x80"
    frames = b"".join((red * 40 + centre * 240 + red * 40) * 240 for centre in (green, grey, blue))
    (source,) = msgspec.convert(yamlio.load((STAGE / "inference.yaml").read_bytes()), InferenceConfig).sources
    source = msgspec.structs.replace(
        source,
        command=("cat", str(put(tmp_path / "frames", frames))),
        results=str(results),
        restart="on-failure",
        deadline_ms=600_000,
        wasm=msgspec.structs.replace(source.wasm, module=str(module), timeout_seconds=60),
    )
    async with serving(model_repository=str(tmp_path / "models"), sources=(source,)) as server:
        (stats,) = server.sources
        await becomes(lambda: stats.frames == 3 and not stats.is_up, seconds=300)
    assert stats.stage_problem == ""
    assert [(line["frame"], line["result"]) for line in map(json.loads, results.read_text().splitlines())] == [
        (0, {"class": 1, "probability": 1}),
        (2, {"class": 2, "probability": 1}),
    ]
