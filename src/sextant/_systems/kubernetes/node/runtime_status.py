"""A pod's runtime status: its sandboxes and containers as plain values. No I/O."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any


class State(Enum):
    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Container:
    """One instance ("run") of a pod's container. Times are Unix seconds, or 0 if not reached yet.

    ``streak`` counts consecutive restarts since the back-off was last reset, including this one.
    """

    id: str
    name: str
    attempt: int
    state: State
    sandbox_id: str
    spec_hash: str = ""
    streak: int = 0
    exit_code: int = 0
    reason: str = ""
    message: str = ""
    created_at: float = 0.0
    started_at: float = 0.0
    finished_at: float = 0.0
    image: str = ""
    image_id: str = ""
    user: Mapping[str, Any] = field(default_factory=dict, compare=False)
    recursive_read_only: tuple[str, ...] = ()
    round: int = 0
    """The number of ``RestartAllContainers`` restarts before this instance."""
    is_superseded: bool = False
    """Whether a ``RestartAllContainers`` restart has happened since."""
    was_unhealthy: bool = False
    """Whether it was killed for a failed probe, which counts as a failure whatever its exit code."""
    was_outdated: bool = False
    """Whether it was killed because its spec changed; it is then restarted whatever the restart policy."""

    @property
    def is_running(self) -> bool:
        return self.state is State.RUNNING

    @property
    def is_over(self) -> bool:
        return self.state in (State.EXITED, State.UNKNOWN)

    @property
    def has_failed(self) -> bool:
        return self.state is State.UNKNOWN or (self.state is State.EXITED and self.exit_code != 0)


@dataclass(frozen=True, slots=True)
class Sandbox:
    id: str
    attempt: int
    is_ready: bool
    created_at: float = 0.0
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RuntimePodStatus:
    """The runtime status of one pod UID: all its sandboxes and container instances, newest first."""

    sandboxes: tuple[Sandbox, ...] = ()
    containers: Mapping[str, tuple[Container, ...]] = field(default_factory=dict)

    @property
    def sandbox(self) -> Sandbox | None:
        """The newest sandbox."""
        return self.sandboxes[0] if self.sandboxes else None

    def latest(self, name: str) -> Container | None:
        runs = self.containers.get(name)
        return runs[0] if runs else None

    def previous(self, name: str) -> Container | None:
        runs = self.containers.get(name, ())
        return runs[1] if len(runs) > 1 else None

    def running(self) -> Iterator[Container]:
        """Yield the containers that are running or about to run."""
        for runs in self.containers.values():
            yield from (run for run in runs if run.state in (State.RUNNING, State.CREATED))

    def runs(self) -> Iterator[Container]:
        for runs in self.containers.values():
            yield from runs

    def with_unhealthy(self, ids: Collection[str]) -> RuntimePodStatus:
        return self._with(ids, was_unhealthy=True)

    def with_outdated(self, ids: Collection[str]) -> RuntimePodStatus:
        return self._with(ids, was_outdated=True)

    def _with(self, ids: Collection[str], **marks: Any) -> RuntimePodStatus:
        containers = {
            name: tuple(replace(run, **marks) if run.id in ids else run for run in runs)
            for name, runs in self.containers.items()
        }
        return replace(self, containers=containers)

    @property
    def is_empty(self) -> bool:
        return not self.sandboxes and not any(self.containers.values())
