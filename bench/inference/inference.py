"""The inference server in a process of its own, with pretrained models, beside bare onnxruntime.

All rates are per CPU second, so they hold on a busy machine. The peer is a loop that runs the same requests one at a
time on one thread; the second peer runs them in batches of eight.
"""

import asyncio
import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import cycle, islice
from pathlib import Path
from typing import Any

import numpy as np
import uvloop

from bench import CHECKOUT, Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench._peers import library
from bench.inference._models import MINILM, download, pictures, resnet, sentences
from sextant.addons.inference.messages import message
from sextant.addons.inference.protocol.grpc import SERVICE
from sextant.addons.inference.protocol.http import JSON_LENGTH
from sextant.addons.inference.session import load_library
from sextant.addons.inference.tensors import Tensor, TensorType
from sextant.foundation.jsonio import JSONObject
from sextant.testing.ports import free_port
from sextant.wire.grpc.client import GrpcChannel
from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import TransportError

CLIENTS, BATCH, ROUNDS = 32, 8, 3
ROUND_SECONDS = 0.6
"""The CPU time of each side in one round. The sides take turns, so that both meet the same neighbours."""
WAYS = {"http": f"{CLIENTS} HTTP clients", "grpc": f"{CLIENTS} gRPC clients", "alone": "one HTTP client"}
FRAMES, FRAME_RATE, CORES = 96, 300, 2
CAMERA, CROPS = (320, 240), 24
CAMERA_MODELS = ((224, "INT8"), (96, "INT8"), (64, "FP32"), (64, "INT8"))
STAGED_MODELS = ((96, "INT8"), (64, "INT8"))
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
    except (OSError, TransportError):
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
    for side, precision, ways in (
        (224, "FP32", ["http"]),
        (96, "FP32", ["http"]),
        (96, "INT8", ["http", "grpc", "alone"]),
    ):
        requests = [{"image": picture} for picture in pictures(side, side, BATCH)]
        name, label = f"resnet18.{side}.{precision}", f"ResNet-18, {side} px, {precision}"
        yield from uvloop.run(served(name, label, resnet(side, precision), requests, BATCH, ways))


def texts() -> Iterator[Result]:
    model = download(MINILM, "onnx/model.onnx")
    yield from uvloop.run(
        served("minilm.17-tokens", "MiniLM, 17 tokens", model, sentences(17), 2 * BATCH, ["http", "grpc", "alone"])
    )
    yield from uvloop.run(served("minilm.any-length", "MiniLM, mixed lengths", model, sentences(), 2 * BATCH, ["http"]))


async def cpu_per_frame(model: Path, frames: Sequence[Tensor], stage: JSONObject | None) -> list[float]:
    """Return, by round, the server's CPU seconds for a frame that comes over TCP and ends as a line in the results.

    Frames are not paced, so that a busy machine drops none. Batches are the same as at the full frame rate, at which
    eight frames arrive within the batcher's delay.
    """
    batching = f"max_batch_size: {BATCH} dynamic_batching {{max_queue_delay_microseconds: 30000}}"
    with scratch() as root, socket.create_server(("127.0.0.1", 0)) as camera:
        camera.setblocking(False)
        (results := root / "results").touch()
        source: JSONObject = {"model": "m", "shape": frames[0].shape, "results": str(results), "wasm": stage}
        source |= {"command": ["bash", "-c", f"cat </dev/tcp/127.0.0.1/{camera.getsockname()[1]}"]}
        source |= {"queue": FRAMES, "deadline_ms": 1e6, "silence_seconds": 0}
        async with serving(root, model, batching, [source]) as server:
            loop, sent, used = asyncio.get_running_loop(), 0, []
            with (await loop.sock_accept(camera))[0] as connection:
                for count in (4 * BATCH, *[FRAMES] * ROUNDS):
                    began, sent = cpu_of(server.pid), sent + count
                    await loop.sock_sendall(connection, b"".join(one.tobytes() for one in islice(cycle(frames), count)))
                    while results.read_bytes().count(b"\n") < sent:
                        assert not json.loads((await server.http.request("GET", "/figures")).body)["problems"]
                        await CLOCK.sleep(0.5)
                    used.append((cpu_of(server.pid) - began) / count)
    return used[1:]


def camera_result(name: str, label: str, rounds: list[float], how: str) -> Result:
    """Report the rate of two cores in the median round. A model holds the frame rate only if its worst round does."""
    verdict = "holds" if FRAME_RATE * max(rounds) <= CORES else "misses"
    times = ", ".join(f"{seconds * 1e3:.1f}" for seconds in sorted(rounds))
    how = f"{times} ms of CPU a frame: {verdict} {FRAME_RATE} a second; {how}"
    return Result(
        name, CORES / float(np.median(rounds)), "frames/s", how, cpu_seconds_ours=sum(rounds) * FRAMES, label=label
    )


def classes(side: int, precision: str) -> Any:
    requests = [{"image": picture} for picture in pictures(side, side, CROPS)]
    return np.concatenate(Bare(resnet(side, precision), requests).expected).argmax(axis=1)


def camera() -> Iterator[Result]:
    reference = classes(224, "FP32")
    for side, precision in CAMERA_MODELS:
        rounds = uvloop.run(cpu_per_frame(resnet(side, precision), pictures(side, side, BATCH), None))
        name, same = f"camera.{side}.{precision}", int((classes(side, precision) == reference).sum())
        yield camera_result(name, f"ResNet-18, {side} px, {precision}", rounds, "frames of the model's size")
        yield Result(
            f"{name}.same", same, f"of {CROPS}", "as 224 px in FP32", label="Its crops with the same top class"
        )


def staged() -> Iterator[Result]:
    go = shutil.which("go") or sys.exit("error: the WebAssembly stage is built with go, which is not installed")
    with scratch() as root:
        build = [go, "build", "-buildvcs=false", "-buildmode=c-shared", "-o", str(root / "stage.wasm"), "."]
        subprocess.run(build, check=True, cwd=STAGE, env=os.environ | {"GOOS": "wasip1", "GOARCH": "wasm"})
        for side, precision in STAGED_MODELS:
            arguments = list(map(str, ("m", *CAMERA, side)))
            stage = {"module": str(root / "stage.wasm"), "args": arguments, "instances": CORES * BATCH}
            frames = pictures(*CAMERA, BATCH)
            rounds = uvloop.run(cpu_per_frame(resnet(side, precision), frames, stage | {"timeout_seconds": 600}))
            label = f"ResNet-18, {side} px, {precision}, with the WebAssembly stage"
            yield camera_result(
                f"wasm.{side}.{precision}", label, rounds, "a Go module scales 320 x 240 and picks the class"
            )


def scenarios() -> list[Scenario]:
    bare = library("onnxruntime")
    batched = replace(bare, name=f"batches of {BATCH} in onnxruntime")
    return [
        Scenario("images", "ResNet-18 over HTTP and gRPC, beside bare onnxruntime", images, (bare,), batched),
        Scenario("texts", "all-MiniLM-L6-v2 over HTTP and gRPC, beside bare onnxruntime", texts, (bare,), batched),
        Scenario("camera", "the frames a second that two cores take through ResNet-18", camera),
        Scenario("wasm", "the same with a WebAssembly stage", staged),
    ]
