"""A source's WebAssembly stage: a sandboxed module that gets each frame, calls models by wasi-nn and gives the result.

The module exports ``process_frame(size: i32) -> i32``. It reads the frame from standard input, writes one JSON value or
nothing to standard output, and returns 0. An instance that traps or exceeds a limit is replaced.
"""

import asyncio
import io
import logging
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import orjson

from sextant._cluster.addons.inference.catalogue import Catalogue, Version
from sextant._cluster.addons.inference.config import Source, Stage
from sextant._cluster.addons.inference.errors import DroppedError
from sextant._cluster.addons.inference.frames import Frame, FramePipeline
from sextant._cluster.addons.inference.stats import SourceStats
from sextant._cluster.addons.inference.tensors import Tensor
from sextant._cluster.addons.inference.wasi_nn import HOST_FUNCTIONS, NeuralGuest
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Limits, Module
from sextant._shared.wasm.loading import load_module

ENTRY = "process_frame"
MAX_RESULT_BYTES = 1 << 20

logger = logging.getLogger("sextant.inference")


class StageResult(NamedTuple):
    version: str
    value: object


async def load_stage(stage: Stage) -> Module:
    """Fetch, verify and compile a stage's module."""
    module = await load_module(stage.module, HOST_FUNCTIONS, stage.image_policy)
    if ENTRY not in module.functions:
        raise WasmError(f"{stage.module} exports no function {ENTRY}")
    return module


class _FrameGuest(NeuralGuest):
    """An instance whose standard input is the frame, and whose standard output is the result."""

    _frame = io.BytesIO()
    _result = b""

    def process(self, frame: bytes) -> bytes:
        self._frame, self._result, self.last_error = io.BytesIO(frame), b"", ""
        with self.turn():
            status = self.call(ENTRY, len(frame))
        if status:
            causes = filter(None, (self.printed.decode(errors="replace").strip(), self.last_error))
            raise _FrameError("; ".join([f"{ENTRY} returned {status}", *causes]))
        return self._result

    def take_in(self, size: int, /) -> bytes:
        return self._frame.read(size)

    def put_out(self, file: int, data: bytes, /) -> None:
        if file != 1:
            super().put_out(file, data)
        elif len(self._result) + len(data) > MAX_RESULT_BYTES:
            raise WasmError(f"its result has more than {MAX_RESULT_BYTES} bytes")
        else:
            self._result += data


class _FrameError(WasmError):
    """The module reported a failure itself, so its instance is still sound."""


class _Instance:
    """A guest, created on demand, and its way to the models. Calls come from a thread and run on the event loop."""

    def __init__(self, module: Module, source: Source, stage: Stage, catalogue: Catalogue) -> None:
        self._module = module
        self._source = source
        self._stage = stage
        self._catalogue = catalogue
        self._loop = asyncio.get_running_loop()
        self._guest: _FrameGuest | None = None
        self._version: Version | None = None

    def process(self, version: Version, frame: bytes) -> bytes:
        stage, self._version = self._stage, version
        if self._guest is None:
            limits = Limits(stage.timeout_seconds, stage.memory_bytes, stage.memory_bytes)
            granted = [self._source.model, *stage.models]
            self._guest = _FrameGuest(self._module, limits, ["stage", *stage.args], self, granted)
        try:
            return self._guest.process(frame)
        except _FrameError:
            raise
        except WasmError:
            self._guest = None
            raise

    def inputs(self, name: str) -> Sequence[str]:
        return list((self._own(name) or self._catalogue.find(name)).model.inputs)

    def compute(self, name: str, inputs: Mapping[str, Tensor]) -> Mapping[str, Tensor]:
        async def infer() -> Mapping[str, Tensor]:
            return (await self._catalogue.infer(self._own(name) or self._catalogue.choose(name), inputs)).outputs

        running = asyncio.run_coroutine_threadsafe(infer(), self._loop)
        try:
            return running.result(self._stage.timeout_seconds)
        except TimeoutError:
            running.cancel()
            raise DroppedError(f"the model {name} did not answer in {self._stage.timeout_seconds:g} s") from None

    def _own(self, name: str) -> Version | None:
        """Return the version that the canary split gave this frame, if ``name`` is the source's model."""
        return self._version if name == self._source.model else None


class StageQueue(FramePipeline[StageResult]):
    """The queue of frames that go through a module. A frame on which the module fails is counted and skipped."""

    def __init__(
        self,
        catalogue: Catalogue,
        source: Source,
        module: Module,
        deliver: Callable[[int, StageResult], None],
        stats: SourceStats,
    ) -> None:
        super().__init__(
            catalogue, source.model, deliver, size=source.queue, deadline_seconds=source.deadline_ms / 1000
        )
        assert source.wasm is not None
        self._count = source.wasm.instances
        self._idle = [_Instance(module, source, source.wasm, catalogue) for _ in range(self._count)]
        self._threads = ThreadPoolExecutor(self._count, thread_name_prefix="inference-stage")
        self._stats = stats

    def concurrency(self) -> int:
        return self._count

    async def run(self) -> None:
        try:
            await super().run()
        finally:
            await asyncio.to_thread(self._threads.shutdown)

    async def process(self, frame: Frame) -> StageResult | None:
        if self._catalogue.clock.monotonic() > frame.arrival + self._deadline_seconds:
            frame.version.figures.dropped += 1
            return None
        (pixels,), instance = frame.inputs.values(), self._idle.pop()
        try:
            text = await asyncio.get_running_loop().run_in_executor(
                self._threads, instance.process, frame.version, pixels.tobytes()
            )
            result = StageResult(frame.version.name, orjson.loads(text)) if text.strip() else None
        except WasmError as error:
            self._fail(str(error))
        except orjson.JSONDecodeError as error:
            self._fail(f"its result is not one JSON value: {error}")
        else:
            self._stats.stage_problem = ""
            return result
        finally:
            self._idle.append(instance)
        return None

    def _fail(self, cause: str) -> None:
        stats = self._stats
        stats.stage_failures += 1
        stats.stage_problem = f"the module failed: {cause}"
        if stats.stage_failures.bit_count() == 1:  # a module may fail on every frame
            logger.warning("source %s: %s (%d times so far)", stats.name, stats.stage_problem, stats.stage_failures)
