"""Video sources for inference: programs, such as ffmpeg, that write raw frames to standard output."""

import asyncio
import contextlib
import itertools
import logging
import os
from asyncio.subprocess import DEVNULL, PIPE, Process
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from sextant._cluster.addons.inference.catalogue import Catalogue, Prediction
from sextant._cluster.addons.inference.config import Source
from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.frames import FramePipeline, FrameQueue
from sextant._cluster.addons.inference.results_file import ResultsFile
from sextant._cluster.addons.inference.stage import StageQueue
from sextant._cluster.addons.inference.stats import SourceStats
from sextant._cluster.addons.inference.tensors import TensorType, from_raw
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.programs import started_program
from sextant._shared.wasm.guest import Module

RESTART_SECONDS = 0.5
MAX_RESTART_SECONDS = 30.0

logger = logging.getLogger("sextant.inference")


class SilenceError(InferenceError):
    """A source's program gave no frame within its ``silence_seconds``."""


async def keep_source_running(
    source: Source, catalogue: Catalogue, stats: SourceStats, module: Module | None = None
) -> None:
    """Run a source's program again whenever it ends or falls silent.

    The pause grows while it gives no frames, or fails within ``MAX_RESTART_SECONDS`` of its start.
    """
    backoff = Backoff(RESTART_SECONDS, MAX_RESTART_SECONDS)
    while True:
        frames = stats.frames
        started = catalogue.clock.monotonic()
        reason = "ended"
        cause = f"{source.command[0]} ended"
        try:
            await run_source(source, catalogue, stats, module)
        except* (SextantError, OSError) as errors:
            reason = "silent" if errors.subgroup(SilenceError) else "failed"
            cause = one_sentence(errors)
        stats.is_up = False
        if reason == "ended" and source.restart == "on-failure":
            logger.info("source %s: %s after %d frames", stats.name, cause, stats.frames)
            return
        has_failed_early = reason == "failed" and catalogue.clock.monotonic() - started < MAX_RESTART_SECONDS
        if stats.frames > frames and not has_failed_early:
            backoff.reset()
        stats.restarts[reason] += 1
        stats.problem = cause
        pause = backoff.next()
        logger.warning("source %s: %s; restarting in %.1f s", stats.name, cause, pause)
        await catalogue.clock.sleep(pause)


async def run_source(
    source: Source, catalogue: Catalogue, stats: SourceStats | None = None, module: Module | None = None
) -> None:
    """Run a video source's program and feed its frames to the model, or to its stage's ``module``, until it exits.

    Raise if it fails, falls silent, or its output ends in the middle of a frame.
    """
    stats = stats or SourceStats(source.name or source.model)
    declared = frame_type(source, catalogue)
    size = _frame_bytes(declared)
    with contextlib.closing(ResultsFile(Path(source.results), source.results_max_bytes)) as results:
        frames = _pipeline(source, catalogue, results, stats, module)
        frames.numbers = itertools.count(stats.frames)
        frames.flush = results.flush
        program = started_program(*source.command, own_group=True, limit=size, stdin=DEVNULL, stdout=PIPE)
        async with program as process, asyncio.TaskGroup() as group:
            worker = group.create_task(frames.run())
            ending = await _feed(process, declared, frames, stats, catalogue.clock, source.silence_seconds or None)
            await frames.drain()
            worker.cancel()
    name = source.command[0]
    if ending is None:
        raise SilenceError(f"{name} gave no frame for {source.silence_seconds:g} s")
    if ending.code or ending.partial_bytes:
        raise InferenceError(
            f"{name} ended with code {ending.code}, {ending.partial_bytes} bytes into a frame of {size}"
        )


class _Ending(NamedTuple):
    code: int
    partial_bytes: int
    """How much of a last, incomplete frame the program wrote."""


def _frame_bytes(declared: TensorType) -> int:
    dtype, count = declared.layout()
    return count * dtype.itemsize


async def _feed(
    process: Process,
    declared: TensorType,
    frames: FramePipeline[Any],
    stats: SourceStats,
    clock: Clock,
    silence_seconds: float | None,
) -> _Ending | None:
    """Offer a program's frames to the pipeline until it exits. Return None if it falls silent first."""
    assert process.stdout is not None
    size = _frame_bytes(declared)
    try:
        while True:
            async with timeout(clock, silence_seconds):
                try:
                    data = await process.stdout.readexactly(size)
                except asyncio.IncompleteReadError as end:
                    return _Ending(await process.wait(), len(end.partial))
            frames.offer({declared.name: from_raw(declared, data)})
            stats.frames += 1
            stats.is_up = True
            stats.problem = ""
            stats.last_frame = clock.now()
    except TimeoutError:
        stats.is_up = False
        return None


def _pipeline(
    source: Source, catalogue: Catalogue, results: ResultsFile, stats: SourceStats, module: Module | None
) -> FramePipeline[Any]:
    def write(number: int, version: str, **fields: object) -> None:
        line = {"frame": number, "time": catalogue.clock.now(), "version": version, **fields}
        results.write(orjson.dumps(line, option=orjson.OPT_APPEND_NEWLINE))

    def deliver(number: int, prediction: Prediction) -> None:
        if source.results != os.devnull:
            write(number, prediction.version, outputs={name: one.tolist() for name, one in prediction.outputs.items()})

    if module is not None:
        return StageQueue(catalogue, source, module, lambda n, one: write(n, one.version, result=one.value), stats)
    return FrameQueue(catalogue, source.model, deliver, size=source.queue, deadline_seconds=source.deadline_ms / 1000)


def frame_type(source: Source, catalogue: Catalogue) -> TensorType:
    declared, *others = catalogue.find(source.model).model.inputs.values()
    if source.wasm:
        return TensorType("frame", "UINT8", source.shape)
    if others or declared.datatype == "BYTES":
        raise InferenceError(f"model {source.model} cannot take frames: it must have one input, of numbers")
    if not source.shape and -1 in declared.shape[1:]:
        raise InferenceError(f"the source of model {source.model} needs a shape: its input is {list(declared.shape)}")
    return declared._replace(shape=source.shape or tuple(map(abs, declared.shape)))
