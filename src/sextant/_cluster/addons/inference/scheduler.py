"""A model's request queue and dynamic batcher. It reads no clock and does no I/O.

Upstream counterpart: Triton's dynamic batch scheduler. Unlike there, a request of another shape does not end a batch:
later requests of the same shape may still join.
"""

import math
from collections import deque
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate, chain, pairwise
from typing import NamedTuple

import numpy as np

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.modelconfig import Scheduling
from sextant._cluster.addons.inference.tensors import Tensor


@dataclass(slots=True, eq=False)
class Request[T]:
    """A queued request. Those with equal ``shapes`` can share a batch; ``reply`` belongs to the caller."""

    inputs: Mapping[str, Tensor]
    outputs: Sequence[str]
    size: int
    shapes: Hashable
    level: int
    arrival: float
    deadline: float
    reply: T


class Decision[T](NamedTuple):
    """What a free instance does: run ``batch``, or if that is empty ask again at ``retry_at``."""

    batch: list[Request[T]]
    retry_at: float = math.inf


class ModelQueue[T]:
    """The waiting requests of one model version. The oldest of the highest priority is in every batch."""

    def __init__(self, scheduling: Scheduling) -> None:
        self._scheduling = scheduling
        self._levels: dict[int, deque[Request[T]]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._levels.values()))

    def waiting_at(self, level: int) -> int:
        return len(self._levels.get(level, ()))

    def add(self, request: Request[T]) -> None:
        if request.level not in self._levels:
            self._levels = dict(sorted({**self._levels, request.level: deque[Request[T]]()}.items()))
        self._levels[request.level].append(request)

    def discard(self, request: Request[T]) -> bool:
        """Remove a request, and return whether it was still waiting."""
        if request not in (waiting := self._levels.get(request.level, deque())):
            return False
        waiting.remove(request)
        if not waiting:
            del self._levels[request.level]
        return True

    def expire(self, now: float) -> list[Request[T]]:
        """Remove and return the requests whose deadline has passed."""
        late = [request for request in chain(*self._levels.values()) if now > request.deadline]
        return [request for request in late if self.discard(request)]

    def take(self, now: float) -> Decision[T]:
        """Remove and return the next batch, unless it is worth waiting for more requests."""
        scheduling = self._scheduling
        batch, is_full = self._gather()
        sizes = list(accumulate(request.size for request in batch))
        if preferred := [count for count, size in enumerate(sizes, 1) if size in scheduling.preferred_sizes]:
            batch = batch[: preferred[-1]]
        elif batch and not is_full and now < (due := min(one.arrival for one in batch) + scheduling.delay_seconds):
            return Decision([], min(due, *(one.deadline for one in batch)))
        return Decision([request for request in batch if self.discard(request)])

    def _gather(self) -> tuple[list[Request[T]], bool]:
        """Return the largest possible batch, and whether no later request could join it."""
        batch: list[Request[T]] = []
        room = self._scheduling.batch_size
        for request in chain(*self._levels.values()):
            if batch and request.shapes != batch[0].shapes:
                if self._scheduling.preserves_order:
                    return batch, True
                continue
            if batch and request.size > room:
                return batch, True
            batch.append(request)
            if (room := room - request.size) <= 0:
                return batch, True
        return batch, False


def execute[T](model: Model, batch: Sequence[Request[T]]) -> list[dict[str, Tensor] | InferenceError]:
    """Run a batch, and return each request's outputs or error. One request's bad input does not fail the others."""
    if len(batch) > 1 and not model.keeps_rows:
        return [execute(model, [request])[0] for request in batch]
    try:
        return [model.run(batch[0].inputs, batch[0].outputs)] if len(batch) == 1 else [*_combined(model, batch)]
    except InferenceError as error:
        return [error] if len(batch) == 1 else [execute(model, [request])[0] for request in batch]


def _combined[T](model: Model, batch: Sequence[Request[T]]) -> list[dict[str, Tensor]]:
    inputs = {name: np.concatenate([request.inputs[name] for request in batch]) for name in batch[0].inputs}
    wanted = [request.outputs or list(model.outputs) for request in batch]
    results = model.run(inputs, list(chain(*wanted)))
    ends = [0, *accumulate(request.size for request in batch)]
    if not model.keeps_rows:
        raise InferenceError("an output has no batch dimension")
    return [
        {name: results[name][start:end] for name in names}
        for names, (start, end) in zip(wanted, pairwise(ends), strict=True)
    ]
