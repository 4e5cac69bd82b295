"""Computes much configuration ahead of its use, in time slices, so that the use finds it memoized.

The objects may change between slices. The computation then starts again, and keeps the values that are still valid.
"""

import itertools
from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.concurrency.timeslices import LONG_SLICE_SECONDS, checkpoint, run_in_slices
from sextant._systems.mesh.model.graph import Graph

_VALUES_AT_ONCE: Final = 300
"""A computation that refreshes fewer values is not worth suspending."""
_ATTEMPTS: Final = 20


async def warm(graph: Graph, compute: Callable[[], object]) -> None:
    """Memoize what ``compute`` needs, or as much of it as a graph that keeps changing allows."""
    refreshed = itertools.count()

    def pause() -> None:
        if next(refreshed) >= _VALUES_AT_ONCE:
            checkpoint()

    for _ in range(_ATTEMPTS):
        if await run_in_slices(
            lambda: graph.compute_with_pauses(compute, pause), is_repeatable=True, seconds=LONG_SLICE_SECONDS
        ):
            return
