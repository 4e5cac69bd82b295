"""The model catalogue: the loaded models, and the choice of version for each request."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from sextant._cluster.addons.inference.errors import DroppedError, InferenceError, TimedOutError, UnknownModelError
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.stats import ModelStats
from sextant._cluster.addons.inference.tensors import Tensor
from sextant._cluster.addons.inference.workers import WorkerPool
from sextant._shared.foundation.clock import Clock, timeout


class Version(NamedTuple):
    name: str
    model: Model
    figures: ModelStats


class Prediction(NamedTuple):
    version: str
    outputs: dict[str, Tensor]


@dataclass(slots=True)
class Rollout:
    """The loaded versions of a model, oldest first, and their canary traffic split.

    The newest gets ``percent`` of the requests that name no version; its predecessor gets the rest.
    """

    versions: list[Version]
    percent: int
    _credit: int = 0
    timeout_seconds: float | None = None
    """The time limit of a request, including its execution."""

    def next(self) -> Version:
        """Return the version for the next request. The split is exact over every 100 requests."""
        is_due, self._credit = divmod(self._credit + self.percent, 100)
        return self.versions[-1 if is_due else -2]

    def share(self, version: Version) -> int:
        age = self.versions[::-1].index(version)
        return {0: self.percent, 1: 100 - self.percent}.get(age, 0)


class Catalogue:
    """The registry of loaded models and their versions.

    Updates are atomic, and accepted requests finish on the version they were assigned.
    """

    def __init__(self, runners: WorkerPool, clock: Clock) -> None:
        self.runners = runners
        self.clock = clock
        self.rollouts: dict[str, Rollout] = {}
        self.problems: dict[str, str] = {}
        """By model name, the error that keeps the model or its newest version from being served."""

    def serve(
        self, name: str, models: Mapping[str, Model], percent: int = 100, timeout_seconds: float | None = None
    ) -> None:
        kept = (
            {version.name: version.figures for version in self.rollouts[name].versions} if name in self.rollouts else {}
        )
        versions = [Version(key, model, kept.get(key) or ModelStats(self.clock)) for key, model in models.items()]
        self.rollouts[name] = Rollout(versions, percent if len(versions) > 1 else 100, timeout_seconds=timeout_seconds)
        self.problems.pop(name, None)

    def withdraw(self, name: str) -> None:
        self.rollouts.pop(name, None)
        self.problems.pop(name, None)

    def find(self, name: str, version: str = "") -> Version:
        """Return the given version of the model ``name``, or its newest if ``version`` is empty."""
        if name not in self.rollouts:
            cause = f"is unavailable: {self.problems[name]}" if name in self.problems else "is not found"
            raise UnknownModelError(f"Request for unknown model: '{name[:200]}' {cause}")
        for model_version in reversed(self.rollouts[name].versions):
            if version in ("", model_version.name):
                return model_version
        raise UnknownModelError(f"Request for unknown model: '{name}' version {version[:40]} is not found")

    def choose(self, name: str, version: str = "") -> Version:
        """Return the version of the model ``name`` that serves a request.

        If ``version`` is empty, the canary traffic split decides.
        """
        found = self.find(name, version)
        return found if version else self.rollouts[name].next()

    async def infer(
        self,
        version: Version,
        inputs: Mapping[str, Tensor],
        outputs: Sequence[str] = (),
        *,
        arrival: float | None = None,
        max_wait: float = math.inf,
        priority: int = 0,
        timeout_seconds: float | None = None,
    ) -> Prediction:
        """Run a model version on the ``inputs`` tensors, and return the outputs named in ``outputs``.

        The request is dropped if it has not started within ``max_wait`` seconds of ``arrival``, a monotonic time that
        defaults to now, or has not ended within ``timeout_seconds``.
        """
        arrival = self.clock.monotonic() if arrival is None else arrival
        try:
            version.model.check(inputs, outputs)
            async with timeout(self.clock, timeout_seconds):
                results = await self.runners.run(
                    version.model, inputs, outputs, arrival + max_wait, priority=priority, stats=version.figures
                )
        except TimeoutError:
            version.figures.dropped += 1
            raise TimedOutError(f"the request took more than {timeout_seconds:g} s") from None
        except DroppedError:
            version.figures.dropped += 1
            raise
        except InferenceError:
            version.figures.failed += 1
            raise
        version.figures.count_served(arrival)
        return Prediction(version.name, results)
