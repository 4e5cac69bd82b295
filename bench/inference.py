"""Frames through the inference server's queue, beside bare onnxruntime on as many threads."""

import asyncio
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import uvloop

from bench import Result, Scenario
from bench._models import FRAME, inspection_model
from sextant.addons.inference.catalogue import Catalogue
from sextant.addons.inference.frames import FrameQueue
from sextant.addons.inference.model import Model, open_session
from sextant.addons.inference.workers import WorkerPool
from sextant.foundation.clock import SystemClock
from sextant.foundation.jsonio import JSONObject

FRAMES = 3000
RATE = 300
THREADS = os.cpu_count() or 1
CLOCK = SystemClock()
INPUTS = {"frame": np.random.default_rng(0).integers(0, 256, FRAME, np.uint8)}


async def offered(model: Model, rate: float | None) -> JSONObject:
    """Offer frames as a camera does, or without a rate all at once."""
    catalogue = Catalogue(WorkerPool(THREADS, 256, CLOCK), CLOCK)
    catalogue.serve("inspection", {"1": model})
    size, deadline = (8, 0.1) if rate else (FRAMES, 600)
    frames = FrameQueue(catalogue, "inspection", lambda *_: None, size=size, deadline_seconds=deadline)
    worker, begin = asyncio.create_task(frames.run()), CLOCK.monotonic()
    for number in range(FRAMES):
        if rate:
            await CLOCK.sleep(max(0, begin + number / rate - CLOCK.monotonic()))
        frames.offer(INPUTS)
    await frames.drain()
    worker.cancel()
    await catalogue.runners.close()
    summary = catalogue.find("inspection").figures.summary()
    return {**summary, "rate": summary["served"] / (CLOCK.monotonic() - begin)}


def camera() -> Iterator[Result]:
    seen = uvloop.run(offered(Model(inspection_model()), RATE))
    how = f"{RATE} offered; delay {seen['p50'] * 1e3:.1f} ms, p99 {seen['p99'] * 1e3:.1f} ms; {seen['dropped']} dropped"
    yield Result("inference.camera", seen["rate"], "frames/s", how)


def limit() -> Iterator[Result]:
    model, session = Model(inspection_model()), open_session(inspection_model())

    def bare(count: int) -> None:
        for _ in range(count):
            session.run(None, INPUTS)

    bare(10)
    begin, cpu = CLOCK.monotonic(), time.process_time()
    with ThreadPoolExecutor(THREADS) as threads:
        list(threads.map(bare, [FRAMES // THREADS] * THREADS))
    peer, between = FRAMES / (CLOCK.monotonic() - begin), time.process_time()
    ours = uvloop.run(offered(model, None))["rate"]
    how = f"MobileNetV1 0.25, 224 px, {THREADS} threads; the peer is bare onnxruntime"
    yield Result("inference.limit", ours, "frames/s", how, peer, time.process_time() - between, between - cpu)


def scenarios() -> list[Scenario]:
    return [
        Scenario("camera", "300 frames a second: delay and drops", camera),
        Scenario("limit", "as many frames as the machine takes", limit),
    ]
