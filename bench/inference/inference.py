"""The inference server in a process of its own, with pretrained models, beside bare onnxruntime.

Requests are counted per CPU second, and frames by the clock. The peer is a loop that runs the same requests one at a
time on one thread; the second peer runs them in batches of eight.
"""

import asyncio
import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import cycle, islice
from pathlib import Path

import numpy as np
import orjson
import uvloop

from bench import CHECKOUT, Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench._peers import library
from bench.inference._models import MINILM, SIDE, download, mobilenet, pictures, sentences
from sextant._cluster.addons.inference.messages import message
from sextant._cluster.addons.inference.protocol.grpc import SERVICE
from sextant._cluster.addons.inference.protocol.http import JSON_LENGTH
from sextant._cluster.addons.inference.session import load_library
from sextant._cluster.addons.inference.tensors import Tensor, TensorType
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.testkit.ports import free_port

CLIENTS, BATCH, ROUNDS = 32, 8, 3
ROUND_SECONDS = 0.6
"""The CPU time of each side in one round. The sides take turns, so that both meet the same neighbours."""
WAYS = {"http": f"{CLIENTS} HTTP clients", "grpc": f"{CLIENTS} gRPC clients", "alone": "one HTTP client"}
CORES, CROPS = 2, 24
WIDTH, HEIGHT = 320, 240
"""The frames that the stage gets."""
WARM_UP_SECONDS, COUNTED_SECONDS = 5, 60
OFFERED_RATE = 400
"""The camera's frames a second. The server drops those that it cannot take."""
CAMERA = """
import itertools, sys, time, numpy
started = time.monotonic()
for number, frame in enumerate(itertools.cycle(numpy.load("frames.npy"))):
    time.sleep(max(0, started + number / int(sys.argv[1]) - time.monotonic()))
    sys.stdout.buffer.write(frame)
"""
STAGE = CHECKOUT / "examples" / "camera-stage"

Inputs = dict[str, Tensor]
Infer = Callable[[int], Awaitable[bytes]]
"""Sends the request with this number, and returns the bytes of the first output."""


@dataclass(frozen=True, slots=True)
class Server:
    pid: int
    url: str
    http: HttpClient

    async def counts(self) -> tuple[int, int]:
        (stats,) = json.loads((await self.http.request("GET", "/v2/models/m/stats")).body)["model_stats"]
        return stats["inference_count"], stats["execution_count"]


@contextlib.asynccontextmanager
async def serving(root: Path, model: Path, batching: str, sources: Sequence[JSONObject] = ()) -> AsyncIterator[Server]:
    (root / "models/m/1").mkdir(parents=True)
    (root / "models/m/1/model.onnx").symlink_to(model)
    (root / "models/m/config.pbtxt").write_text(batching)
    port = free_port()
    settings = {"model_repository": "models", "http_port": port, "grpc_port": port, "runners": CORES}
    (root / "config.json").write_text(json.dumps(settings | {"sources": sources}))
    command = ("-m", "sextant", "run", "inference", "--config=config.json", "--log-level=error")
    path = os.pathsep.join(map(os.path.abspath, os.environ.get("PYTHONPATH", "").split(os.pathsep)))
    process = await asyncio.create_subprocess_exec(
        sys.executable, *command, cwd=root, env=os.environ | {"PYTHONPATH": path}
    )
    server = Server(process.pid, url := f"http://127.0.0.1:{port}", HttpClient(url))
    try:
        while not await _is_ready(server):
            assert process.returncode is None, "the server ended"
            await CLOCK.sleep(0.2)
        yield server
    finally:
        await server.http.close()
        with contextlib.suppress(ProcessLookupError):
            process.terminate()
        await process.wait()


async def _is_ready(server: Server) -> bool:
    try:
        status = (await server.http.request("GET", "/v2/health/ready")).status
    except OSError, TransportError:
        return False
    assert status == 200, "the model did not load"
    return True


def over_http(server: Server, requests: Sequence[Inputs]) -> Infer:
    def encoded(inputs: Inputs) -> tuple[list[tuple[str, str]], bytes]:
        tensors = [
            TensorType.of(name, tensor)._asdict() | {"parameters": {"binary_data_size": tensor.nbytes}}
            for name, tensor in inputs.items()
        ]
        head = json.dumps({"inputs": tensors, "parameters": {"binary_data_output": True}}).encode()
        return [(JSON_LENGTH, str(len(head)))], b"".join([head, *(tensor.tobytes() for tensor in inputs.values())])

    async def infer(number: int) -> bytes:
        headers, body = bodies[number]
        reply = await server.http.request("POST", "/v2/models/m/infer", headers=headers, body=body)
        assert reply.status == 200, reply.body
        return reply.body[int(reply.headers.get(JSON_LENGTH)) :]

    bodies = list(map(encoded, requests))
    return infer


def over_grpc(channel: GrpcChannel, requests: Sequence[Inputs]) -> Infer:
    bodies = [
        message("ModelInferRequest")(
            model_name="m",
            inputs=[TensorType.of(*named)._asdict() for named in inputs.items()],
            raw_input_contents=[tensor.tobytes() for tensor in inputs.values()],
        ).SerializeToString()
        for inputs in requests
    ]

    async def infer(number: int) -> bytes:
        answer = await channel.unary(f"{SERVICE}ModelInfer", bodies[number])
        return bytes(message("ModelInferResponse").FromString(answer).raw_output_contents[0])

    return infer


class Bare:
    """onnxruntime on the calling thread. ``expected`` holds its first output for each request."""

    def __init__(self, model: Path, requests: Sequence[Inputs]) -> None:
        runtime = load_library()
        options = runtime.SessionOptions()
        options.intra_op_num_threads = options.inter_op_num_threads = 1
        self._session = runtime.InferenceSession(model, options, providers=["CPUExecutionProvider"])
        self.requests = requests
        self.expected: list[Tensor] = [self._session.run(None, inputs)[0] for inputs in requests]

    def seconds(self, requests: Sequence[Inputs]) -> float:
        began = time.thread_time()
        for inputs in requests:
            self._session.run(None, inputs)
        return time.thread_time() - began

    def batched_rate(self) -> float | None:
        """Return requests per CPU second in batches, if the requests have one shape."""
        if len({tensor.shape for inputs in self.requests for tensor in inputs.values()}) > 1:
            return None
        batch = {name: np.concatenate([one[name] for one in self.requests[:BATCH]]) for name in self.requests[0]}
        count = max(2, round(ROUND_SECONDS / self.seconds([batch])))
        return count * BATCH / self.seconds([batch] * count)


async def load(infer: Infer, numbers: Sequence[int], clients: int, bare: Bare) -> float:
    """Send the requests from concurrent clients, and return the largest difference from bare onnxruntime's outputs."""
    remaining, worst = iter(numbers), 0.0

    async def client() -> None:
        nonlocal worst
        for number in remaining:
            difference = np.frombuffer(await infer(number), np.float32) - bare.expected[number].ravel()
            worst = max(worst, float(np.abs(difference).max()))

    await asyncio.gather(*(client() for _ in range(clients)))
    assert worst < 1e-4, f"the outputs differ by {worst}"
    return worst


async def compare(name: str, label: str, server: Server, infer: Infer, clients: int, bare: Bare) -> Result:
    each = bare.seconds(bare.requests[:4]) / 4
    numbers = list(islice(cycle(range(len(bare.requests))), max(round(ROUND_SECONDS / each), 2 * clients)))
    await load(infer, numbers[: 2 * clients], clients, bare)
    before, ours, peer, worst = await server.counts(), 0.0, 0.0, 0.0
    for _ in range(ROUNDS):
        began = cpu_of(server.pid)
        worst = max(worst, await load(infer, numbers, clients, bare))
        ours += cpu_of(server.pid) - began
        peer += bare.seconds([bare.requests[number] for number in numbers])
    inferences, executions = np.subtract(await server.counts(), before)
    outputs = f"outputs within {worst:.0e}" if worst else "outputs identical"
    how, total = f"{clients} at once, batches of {inferences / executions:.1f}, {outputs}", ROUNDS * len(numbers)
    second = bare.batched_rate() if clients > 1 else None
    return Result(name, total / ours, "req/CPU s", how, total / peer, ours, peer, second, label)


async def served(
    name: str, label: str, model: Path, requests: Sequence[Inputs], batch: int, ways: Sequence[str]
) -> list[Result]:
    bare = Bare(model, requests)
    with scratch() as root:
        async with serving(root, model, f"max_batch_size: {batch} dynamic_batching {{}}") as server:
            channel = GrpcChannel(server.url)
            http, grpc = over_http(server, requests), over_grpc(channel, requests)
            known = {"http": (http, CLIENTS), "grpc": (grpc, CLIENTS), "alone": (http, 1)}
            results = [
                await compare(f"{name}.{way}", f"{label}, {WAYS[way]}", server, *known[way], bare) for way in ways
            ]
            await channel.close()
    return results


def images() -> Iterator[Result]:
    requests = [{"image": picture} for picture in pictures(SIDE, SIDE, BATCH)]
    yield from uvloop.run(served("mobilenet", "MobileNetV3", mobilenet(), requests, BATCH, list(WAYS)))


def texts() -> Iterator[Result]:
    model = download(MINILM, "onnx/model.onnx")
    yield from uvloop.run(
        served("minilm.17-tokens", "MiniLM, 17 tokens", model, sentences(17), 2 * BATCH, ["http", "grpc", "alone"])
    )
    yield from uvloop.run(served("minilm.any-length", "MiniLM, mixed lengths", model, sentences(), 2 * BATCH, ["http"]))


async def classified(frames: Sequence[Tensor], stage: JSONObject | None) -> list[tuple[int, int]]:
    """Return the frame's number and its class, for each result that the server wrote within the counted time."""
    with scratch() as root:
        np.save(root / "frames.npy", frames)
        source: JSONObject = {"model": "m", "shape": frames[0].shape, "results": "results", "wasm": stage}
        source |= {"command": [sys.executable, "-c", CAMERA, str(OFFERED_RATE)]}
        source |= {"queue": 32, "deadline_ms": 1000, "results_max_bytes": 0}
        async with serving(root, mobilenet(), "", [source]) as server:
            start = CLOCK.now() + WARM_UP_SECONDS
            await CLOCK.sleep(WARM_UP_SECONDS + COUNTED_SECONDS)
            assert not json.loads((await server.http.request("GET", "/figures")).body)["problems"]
        with (root / "results").open("rb") as lines:
            counted = (one for one in map(orjson.loads, lines) if start <= one["time"] < start + COUNTED_SECONDS)
            return [(one["frame"], top_class(one)) for one in counted]


def top_class(line: JSONObject) -> int:
    return int(line["result"]["class"] if "result" in line else np.argmax(line["outputs"]["logits"]))


def camera_results(name: str, label: str, frames: Sequence[Tensor], stage: JSONObject | None) -> Iterator[Result]:
    requests = [{"image": picture} for picture in pictures(SIDE, SIDE, CROPS)]
    expected = np.concatenate(Bare(mobilenet(), requests).expected).argmax(axis=1)
    results = uvloop.run(classified(frames, stage))
    how = f"counted for {COUNTED_SECONDS} s, of {OFFERED_RATE} a second"
    yield Result(name, len(results) / COUNTED_SECONDS, "frames/s", how, label=label)
    seen = {number % CROPS for number, _ in results}
    wrong = {number % CROPS for number, found in results if found != expected[number % CROPS]}
    label = "Its crops that always got the bare model's top class"
    yield Result(f"{name}.same", len(seen - wrong), f"of {CROPS}", "beside onnxruntime", label=label)


def camera() -> Iterator[Result]:
    yield from camera_results("camera", "MobileNetV3", pictures(SIDE, SIDE, CROPS), None)


def staged() -> Iterator[Result]:
    go = shutil.which("go") or sys.exit("error: the WebAssembly stage is built with go, which is not installed")
    margin = (WIDTH - HEIGHT) // 2
    frames = [np.pad(crop, [(0, 0), (0, 0), (margin, margin), (0, 0)]) for crop in pictures(HEIGHT, HEIGHT, CROPS)]
    with scratch() as root:
        module = str(root / "stage.wasm")
        build = [go, "build", "-buildvcs=false", "-buildmode=c-shared", "-o", module, "."]
        subprocess.run(build, check=True, cwd=STAGE, env=os.environ | {"GOOS": "wasip1", "GOARCH": "wasm"})
        stage = {"module": module, "args": ["m", str(WIDTH), str(HEIGHT), str(SIDE)], "instances": 2 * CORES}
        yield from camera_results("wasm", "MobileNetV3 with the WebAssembly stage", frames, stage)


def scenarios() -> list[Scenario]:
    bare = library("onnxruntime")
    batched = replace(bare, name=f"batches of {BATCH} in onnxruntime")
    return [
        Scenario("images", "MobileNetV3 over HTTP and gRPC, beside bare onnxruntime", images, (bare,), batched),
        Scenario("texts", "all-MiniLM-L6-v2 over HTTP and gRPC, beside bare onnxruntime", texts, (bare,), batched),
        Scenario("camera", "the frames a second that two cores take through MobileNetV3", camera),
        Scenario("wasm", "the same with a WebAssembly stage", staged),
    ]
