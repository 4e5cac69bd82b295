"""Cameras that end or fall silent, and WebAssembly stages."""

import asyncio
import contextlib
import json
import os
import struct
import sys

import numpy as np
import pytest

from sextant._cluster.addons.inference.config import Source, Stage
from sextant._cluster.addons.inference.stage import load_stage
from sextant._cluster.addons.inference.wasi_nn import HOST_FUNCTIONS, NeuralGuest
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Limits, Module
from tests.support.onnxmodels import echo, factor_of, metric, put, serving, times
from tests.support.waits import becomes
from tests.support.wasmmodules import ENDLESS, GREEDY, call, data

SOURCE = "sextant_inference_source"


def lines(file):
    return [json.loads(line) for line in file.read_text().splitlines(keepends=True) if line.endswith("\n")]


@pytest.mark.parametrize("reason", ["ended", "silent", "failed"])
async def test_a_camera_is_reconnected(tmp_path, caplog, reason):
    connections = []

    def camera(_reader, writer):
        connections.append(writer)
        writer.write(struct.pack("<2f", len(connections), 0))
        if len(connections) == 1 and reason != "silent":
            writer.write(b"half" * (reason == "failed"))
            writer.close()

    put(tmp_path / "models/m.onnx", times(2))
    results = put(tmp_path / "results", b"")
    async with await asyncio.start_server(camera, "127.0.0.1", 0) as listener:
        command = ("bash", "-c", f"cat </dev/tcp/127.0.0.1/{listener.sockets[0].getsockname()[1]}")
        silence = 2 if reason == "silent" else 0
        source = Source("m", command, deadline_ms=60_000, results=str(results), name="door", silence_seconds=silence)
        async with serving(model_repository=str(tmp_path / "models"), sources=(source,)) as server:
            await becomes(lambda: len(lines(results)) >= 2)
            assert await metric(server, f'{SOURCE}_restarts_total{{source="door",reason="{reason}"}}') >= 1
            assert await metric(server, f'{SOURCE}_frames_total{{source="door"}}') >= 2
            if reason != "silent":
                assert await metric(server, f'{SOURCE}_up{{source="door"}}') == 1
        for writer in connections:
            writer.close()
    assert [line["frame"] for line in lines(results)][:2] == [0, 1]
    assert "source door: bash " in caplog.text


async def test_a_source_that_cannot_start_is_shown(tmp_path):
    put(tmp_path / "m.onnx", times(2))
    async with serving(model_repository=str(tmp_path), sources=(Source("m", (str(tmp_path / "none"),)),) * 2) as server:
        await becomes(lambda: all(source.problem for source in server.sources))
        problems = json.loads((await server.http.request("GET", "/figures")).body)["problems"]
        assert await metric(server, f'{SOURCE}_up{{source="m-2"}}') == 0
    assert "No such file" in problems["source m"]


async def test_a_pipe_that_is_not_read_holds_up_only_its_sources(tmp_path):
    def has_lines():
        with contextlib.suppress(BlockingIOError):
            received.extend(os.read(reader, 1 << 20))
        return received.count(b"\n") >= 4

    put(tmp_path / "models/m.onnx", times(2))
    os.mkfifo(pipe := tmp_path / "results")
    reader, received, rows = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), bytearray(), 10_000
    command = ("head", "-c", str(2 * rows * 8), "/dev/zero")
    source = Source("m", command, (rows, 2), 60_000, results=str(pipe), restart="on-failure")
    async with serving(model_repository=str(tmp_path / "models"), sources=(source, source)) as server:
        await becomes(lambda: server.catalogue.find("m").figures.served, 4)
        assert await factor_of(server, "m") == 2
        await becomes(has_lines)
    os.close(reader)
    assert [len(json.loads(line)["outputs"]["y"]) for line in received.splitlines()] == [rows] * 4


NEURAL = {"load": 5, "load_by_name": 3, "init_execution_context": 2, "set_input": 3, "compute": 1, "get_output": 5}
READ, WRITE = f"(drop {call('fd_read', 0, 40, 1, 8)})", f"(drop {call('fd_write', 1, 48, 1, 8)})"
OPEN = f"(drop {call('load_by_name', 16, 1, 0)}) (drop {call('init_execution_context', 0, 4)})"
INFER = f"{READ} (drop {call('set_input', 0, 0, 20)}) (drop {call('compute', 0)})"


def stage_module(body, start=OPEN):
    """A stage over the model ``m`` for frames of two bytes. The frame is read to address 100; 200 is printed."""
    functions = {("wasi_ephemeral_nn", name): count for name, count in NEURAL.items()}
    functions |= {("wasi_snapshot_preview1", name): 4 for name in ("fd_read", "fd_write")}
    imports = "".join(
        f'(import "{module}" "{name}" (func ${name} (param{" i32" * count}) (result i32)))'
        for (module, name), count in functions.items()
    )
    names, tensor = data(16, b"mn"), data(20, struct.pack("<IIB3xII", 56, 1, 3, 100, 2))
    vectors = data(40, struct.pack("<5I", 100, 2, 200, 2, 2))
    return f"""(module {imports} (memory (export "memory") 1) {names} {tensor} {vectors}
        (func (export "_initialize") {start})
        (func (export "process_frame") (param i32) (result i32) {body}))""".encode()


async def staged(tmp_path, body, frames, **settings):
    """Run two-byte frames through a stage, and return the results' lines and the source's statistics."""
    for name in "mn":
        put(tmp_path / f"models/{name}.onnx", echo("uint8"))
    stage = Stage(str(put(tmp_path / "stage.wat", stage_module(body))), **{"timeout_seconds": 60, **settings})
    command = (sys.executable, "-S", "-c", f"import os; os.write(1, {frames!r})")
    results = put(tmp_path / "results", b"")
    source = Source("m", command, (2,), 60_000, 99, str(results), restart="on-failure", wasm=stage)
    async with serving(model_repository=str(tmp_path / "models"), sources=(source,)) as server:
        (stats,) = server.sources
        await becomes(lambda: stats.frames > 0 and not stats.is_up)
    return lines(results), stats


async def test_a_module_calls_the_model_and_its_results_come_in_order(tmp_path):
    body = f"{INFER} (drop {call('get_output', 0, 0, 200, 2, 8)}) {WRITE} (i32.const 0)"
    found, _ = await staged(tmp_path, body, b"".join(b"%d" % number for number in range(10, 40)), instances=3)
    assert [(line["frame"], line["version"], line["result"]) for line in found] == [(n, "1", n + 10) for n in range(30)]


async def test_an_instance_that_traps_is_replaced_and_silence_gives_no_line(tmp_path):
    first = "(i32.load8_u (i32.const 100))"
    body = f"""{INFER} (if (i32.eq {first} (i32.const 120)) (then unreachable))
        (drop {call("get_output", 0, 0, 200, 2, 8)})
        (if (i32.ne {first} (i32.const 45)) (then {WRITE})) (i32.const 0)"""
    found, stats = await staged(tmp_path, body, b"11xx--{{22")
    assert ([(line["frame"], line["result"]) for line in found], stats.stage_failures) == ([(0, 11), (4, 22)], 2)


@pytest.mark.parametrize(
    ("body", "settings", "cause"),
    [
        (call("load", 0, 0, 1, 0, 0), {}, "returned 6; load: a module cannot supply a model"),
        (call("load_by_name", 17, 1, 0), {}, "returned 8; load_by_name: unknown model 'n'"),
        (call("load_by_name", 17, 1, 0), {"models": ("n",)}, None),
        (call("compute", 9), {}, "returned 1; compute: 9 is no execution context"),
        (call("compute", 0), {}, "returned 5; compute: expected the inputs ['x'], got []"),
        (call("set_input", 0, 1, 20), {}, "returned 1; set_input: input 1 of 1"),
        (INFER + call("get_output", 0, 0, 200, 1, 8), {}, "returned 7; get_output: output 0 has 2 bytes, the buffer 1"),
        (call("set_input", 0, 0, 1 << 20), {}, "outside its memory"),
        (f"{ENDLESS} (i32.const 0)", {"timeout_seconds": 0.2}, "it took more than 0.2 s"),
        (GREEDY, {"memory_bytes": 1 << 20}, "unreachable"),
    ],
    ids=range(10),
)
async def test_a_module_stays_within_its_grant_and_limits(tmp_path, body, settings, cause):
    found, stats = await staged(tmp_path, body, b"11", **settings)
    assert (found, stats.stage_failures) == ([], int(cause is not None))
    assert (cause or "") in stats.stage_problem


async def test_a_module_without_the_entry_point_is_refused(tmp_path):
    with pytest.raises(WasmError, match="exports no function process_frame"):
        await load_stage(Stage(str(put(tmp_path / "a.wat", b'(module (memory (export "memory") 1))'))))


def test_the_outputs_that_a_module_keeps_count_against_its_memory():
    class Upscaler:
        def compute(self, _name, _inputs):
            return {"y": np.zeros(400_000, np.uint8)}

    module = Module(stage_module("(call $compute (local.get 0))", OPEN * 3), HOST_FUNCTIONS)
    guest = NeuralGuest(module, Limits(60, 1 << 20), (), Upscaler(), ["m"])
    with guest.turn():
        assert [guest.call("process_frame", context) for context in (0, 1, 1, 2)] == [0, 0, 0, 7]
