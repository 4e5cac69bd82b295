"""Video sources for inference: programs, such as ffmpeg, that write raw frames to standard output."""

import asyncio
import contextlib
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import BinaryIO

import orjson

from sextant.addons.inference.catalogue import Catalogue, Prediction
from sextant.addons.inference.config import Source
from sextant.addons.inference.errors import InferenceError
from sextant.addons.inference.frames import FrameQueue
from sextant.addons.inference.tensors import TensorType, from_raw


class ResultsFile:
    """An append-only file of predictions, rotated by size. Pipes, devices and symlinks are never rotated."""

    def __init__(self, path: Path, max_bytes: int) -> None:
        self._path = path
        self._file = self._open()
        self._max_bytes = max_bytes if path.is_file() and not path.is_symlink() else 0

    def _open(self) -> BinaryIO:
        return os.fdopen(os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "wb")

    def write(self, line: bytes) -> None:
        self._file.write(line)
        self._file.flush()
        if 0 < self._max_bytes <= (written := os.fstat(self._file.fileno())).st_size:
            self._file.close()
            with contextlib.suppress(FileNotFoundError):  # its reader has taken it away
                if os.path.samestat(written, self._path.stat()):  # else another source has rotated it already
                    self._path.replace(f"{self._path}.1")
            self._file = self._open()

    def close(self) -> None:
        self._file.close()


async def run_source(source: Source, catalogue: Catalogue) -> None:
    """Run a video source's program and feed its frames to the model until it exits.

    Raise if it fails or its output ends in the middle of a frame.
    """
    declared = frame_type(source, catalogue)
    dtype, count = declared.layout()
    size = count * dtype.itemsize
    with contextlib.closing(ResultsFile(Path(source.results), source.results_max_bytes)) as results:

        def deliver(number: int, prediction: Prediction) -> None:
            outputs = {name: tensor.tolist() for name, tensor in prediction.outputs.items()}
            line = {"frame": number, "time": catalogue.clock.now(), "version": prediction.version, "outputs": outputs}
            results.write(orjson.dumps(line, option=orjson.OPT_APPEND_NEWLINE))

        frames = FrameQueue(
            catalogue, source.model, deliver, size=source.queue, deadline_seconds=source.deadline_ms / 1000
        )
        async with _running(source.command, size) as process, asyncio.TaskGroup() as group:
            assert process.stdout is not None
            worker = group.create_task(frames.run())
            try:
                while True:
                    frames.offer({declared.name: from_raw(declared, await process.stdout.readexactly(size))})
            except asyncio.IncompleteReadError as end:
                left = len(end.partial)
            await frames.drain()
            worker.cancel()
            code = await process.wait()
    if code or left:
        raise InferenceError(f"{source.command[0]} ended with code {code}, {left} bytes into a frame of {size}")


def frame_type(source: Source, catalogue: Catalogue) -> TensorType:
    declared, *others = catalogue.find(source.model).model.inputs.values()
    if others or declared.datatype == "BYTES":
        raise InferenceError(f"model {source.model} cannot take frames: it must have one input, of numbers")
    if not source.shape and -1 in declared.shape[1:]:
        raise InferenceError(f"the source of model {source.model} needs a shape: its input is {list(declared.shape)}")
    return declared._replace(shape=source.shape or tuple(map(abs, declared.shape)))


@contextlib.asynccontextmanager
async def _running(command: tuple[str, ...], frame_bytes: int) -> AsyncIterator[asyncio.subprocess.Process]:
    pipes = asyncio.subprocess
    process = await asyncio.create_subprocess_exec(
        *command, stdin=pipes.DEVNULL, stdout=pipes.PIPE, limit=frame_bytes, start_new_session=True
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()
