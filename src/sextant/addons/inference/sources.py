"""Video sources for inference: programs, such as ffmpeg, that write raw frames to standard output."""

import asyncio
import contextlib
import itertools
import logging
import os
import stat
from asyncio.subprocess import DEVNULL, PIPE
from pathlib import Path
from typing import Any, BinaryIO
from weakref import WeakValueDictionary

import orjson

from sextant.addons.inference.catalogue import Catalogue, Prediction
from sextant.addons.inference.config import Source
from sextant.addons.inference.errors import InferenceError
from sextant.addons.inference.frames import FramePipeline, FrameQueue
from sextant.addons.inference.stage import StageQueue
from sextant.addons.inference.stats import SourceStats
from sextant.addons.inference.tensors import TensorType, from_raw
from sextant.foundation.backoff import Backoff
from sextant.foundation.clock import timeout
from sextant.foundation.errors import SextantError, one_sentence
from sextant.foundation.programs import started_program
from sextant.wasm.guest import Module

RESTART_SECONDS, MAX_RESTART_SECONDS = 0.5, 30.0

_TURNS: WeakValueDictionary[tuple[int, int], asyncio.Lock] = WeakValueDictionary()
"""By device and inode, the lock that keeps the lines of sources that share a pipe apart."""

logger = logging.getLogger("sextant.inference")


class ResultsFile:
    """An append-only file of predictions, rotated by size. Pipes, devices and symlinks are never rotated.

    Lines for a pipe wait for ``flush``, so a slow reader holds up only the sources that write to it.
    """

    def __init__(self, path: Path, max_bytes: int) -> None:
        self._path = path
        self._file = self._open()
        self._max_bytes = max_bytes if path.is_file() and not path.is_symlink() else 0
        status = os.fstat(self._file.fileno())
        self._is_pipe = stat.S_ISFIFO(status.st_mode)
        self._turn = _TURNS.setdefault((status.st_dev, status.st_ino), asyncio.Lock())
        self._unsent = bytearray()
        os.set_blocking(self._file.fileno(), not self._is_pipe)

    def _open(self) -> BinaryIO:
        # a named pipe without a reader must be an error, or it would stop the whole server
        descriptor = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK, 0o600)
        return os.fdopen(descriptor, "wb")

    def write(self, line: bytes) -> None:
        if self._is_pipe:
            self._unsent += line
            return
        self._file.write(line)
        self._file.flush()
        if 0 < self._max_bytes <= (written := os.fstat(self._file.fileno())).st_size:
            self._file.close()
            with contextlib.suppress(FileNotFoundError):  # its reader has taken it away
                if os.path.samestat(written, self._path.stat()):  # else another source has rotated it already
                    self._path.replace(f"{self._path}.1")
            self._file = self._open()

    async def flush(self) -> None:
        """Wait until a pipe has taken all lines."""
        if not self._unsent:
            return
        loop, descriptor, has_room = asyncio.get_running_loop(), self._file.fileno(), asyncio.Event()
        async with self._turn:
            while self._unsent:
                try:
                    del self._unsent[: os.write(descriptor, self._unsent)]
                except BlockingIOError:
                    has_room.clear()
                    loop.add_writer(descriptor, has_room.set)
                    try:
                        await has_room.wait()
                    finally:
                        loop.remove_writer(descriptor)

    def close(self) -> None:
        self._file.close()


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
        frames, started = stats.frames, catalogue.clock.monotonic()
        reason, cause = "ended", f"{source.command[0]} ended"
        try:
            await run_source(source, catalogue, stats, module)
        except* (SextantError, OSError) as errors:
            reason, cause = "silent" if errors.subgroup(SilenceError) else "failed", one_sentence(errors)
        stats.is_up = False
        if reason == "ended" and source.restart == "on-failure":
            logger.info("source %s: %s after %d frames", stats.name, cause, stats.frames)
            return
        has_failed_early = reason == "failed" and catalogue.clock.monotonic() - started < MAX_RESTART_SECONDS
        if stats.frames > frames and not has_failed_early:
            backoff.reset()
        stats.restarts[reason] += 1
        stats.problem, pause = cause, backoff.next()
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
    dtype, count = declared.layout()
    size, clock, silence = count * dtype.itemsize, catalogue.clock, source.silence_seconds or None
    with contextlib.closing(ResultsFile(Path(source.results), source.results_max_bytes)) as results:
        frames = _pipeline(source, catalogue, results, stats, module)
        frames.numbers = itertools.count(stats.frames)
        frames.flush = results.flush
        program = started_program(*source.command, own_group=True, limit=size, stdin=DEVNULL, stdout=PIPE)
        async with program as process, asyncio.TaskGroup() as group:
            assert process.stdout is not None
            worker, code, left = group.create_task(frames.run()), None, 0
            try:
                while code is None:
                    async with timeout(clock, silence):
                        try:
                            data = await process.stdout.readexactly(size)
                        except asyncio.IncompleteReadError as end:
                            left, code = len(end.partial), await process.wait()
                            continue
                    frames.offer({declared.name: from_raw(declared, data)})
                    stats.frames += 1
                    stats.is_up, stats.problem, stats.last_frame = True, "", clock.now()
            except TimeoutError:
                stats.is_up = False
            await frames.drain()
            worker.cancel()
    if code is None:
        raise SilenceError(f"{source.command[0]} gave no frame for {silence:g} s")
    if code or left:
        raise InferenceError(f"{source.command[0]} ended with code {code}, {left} bytes into a frame of {size}")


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
