"""Lets other requests run while one request works on a large object."""

from collections.abc import Callable
from functools import partial
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice, checkpoint, run_in_slices
from sextant._shared.kube.apimachinery.steps import AFTER_STEPS

LARGE_BYTES: Final = 64 * 1024
LARGE_YAML_BYTES: Final = 8 * 1024


class Slicer:
    """Runs the stages of one request: at once, or in time slices after the request has met a large object.

    A stage may be suspended in any walk over an object, so it must modify only what the request owns.
    """

    __slots__ = ("_clock", "is_large")

    def __init__(self, clock: Clock | None = None, encoded: bytes = b"") -> None:
        self._clock = clock
        self.is_large = len(encoded) > LARGE_BYTES

    def meet(self, encoded: bytes, *, as_yaml: bool = False) -> None:
        """Take account of a body or a stored object that the later stages work on. YAML is far slower than JSON."""
        if len(encoded) > (LARGE_YAML_BYTES if as_yaml else LARGE_BYTES):
            self.is_large = True

    async def pause(self) -> None:
        """Separate two stages that cannot be suspended, such as calls of the JSON library."""
        if self.is_large:
            await TimeSlice(self._clock).wait()

    async def run[**P, T](self, stage: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> T:
        if not self.is_large:
            return stage(*arguments, **keywords)
        await self.pause()
        work = partial(_with_checkpoints, partial(stage, *arguments, **keywords))
        result = await run_in_slices(work, is_repeatable=False, clock=self._clock)
        await self.pause()
        return result

    async def run_repeatable[T](self, stage: Callable[[], T]) -> T:
        """Like ``run``, for a stage that may be started twice. One that finds its result in a cache never waits."""
        if not self.is_large:
            return stage()
        return await run_in_slices(partial(_with_checkpoints, stage), is_repeatable=True, clock=self._clock)


AT_ONCE: Final = Slicer()
"""For a write that no request has made. It is shared, so it never meets an object."""


def _with_checkpoints[T](stage: Callable[[], T]) -> T:
    token = AFTER_STEPS.set(checkpoint)
    try:
        return stage()
    finally:
        AFTER_STEPS.reset(token)
