"""Starts services, each once its ``depends_on`` holds. Upstream counterpart: Compose's ``waitDependencies``.

Each service is started in a thread of its own. A thread that waits for a condition looks at the containers' statuses
again whenever the backend says that they may have changed.
"""

import threading
import time
from collections.abc import Iterator, Sequence
from functools import partial

from sextant._shared.foundation.formats.go.durations import format_nanoseconds
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.backend import Container, Dependencies, Lifecycle, Service, Status
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.steps.order import Graph, graph_of, in_order
from sextant._tools.compose.threads import Background

STARTED = "service_started"
HEALTHY = "service_healthy"
COMPLETED = "service_completed_successfully"
_RUNNING_OR_HEALTHY = "running_or_healthy"
_now = time.monotonic  # noqa: TID251 - a Clock would load asyncio


class _UnmetError(RefusalError):
    """A condition can no longer come true."""


class Starter[C: Container]:
    """Starts some services, or waits for them. A dependency that is not among them is not waited for."""

    def __init__(self, backend: Lifecycle[C], services: Sequence[Service[C]], graph: Graph | None = None) -> None:
        self._backend = backend
        self._project = backend.project
        self.graph = graph_of(backend.project, services) if graph is None else graph
        self.services = {service.name: service for service in services}
        self._cancellation = ""
        self._waiters: list[threading.Event] = []
        self._subscribing = threading.Lock()

    def start(self, wait_seconds: int | None = None) -> None:
        """Start the containers that do not run. Each service may wait ``wait_seconds`` for its dependencies."""
        try:
            in_order(self.graph, partial(self._start_service, wait_seconds), self.cancel)
        except TimeoutError:
            raise RefusalError("timeout waiting for dependencies") from None

    def wait_until_healthy(self, seconds: int | None) -> None:
        """Wait as ``--wait`` does."""
        conditions = {key: COMPLETED if self.is_job(key) else _RUNNING_OR_HEALTHY for key in self.graph}
        needs = {key: {"condition": condition, "required": True} for key, condition in conditions.items()}
        try:
            self.wait_for(needs, seconds)
        except TimeoutError:
            raise RefusalError(f"application not healthy after {format_nanoseconds((seconds or 0) * 10**9)}") from None

    def is_job(self, name: str) -> bool:
        """Whether a service is meant to end."""
        defined = self._project.definition.services if self._project.definition else {}
        needs = [*self.graph.values(), *(entry.get("depends_on", {}) for entry in defined.values())]
        is_awaited = any(one.get(name, {}).get("condition") == COMPLETED for one in needs)
        has_job_mode = defined.get(name, {}).get("deploy", {}).get("mode", "").endswith("-job")
        return is_awaited or has_job_mode or self.services[name].is_job

    def wait_for(self, needs: Dependencies, seconds: int | None = None) -> None:
        """Wait for the entries of a ``depends_on``. Raise ``TimeoutError`` after ``seconds``."""
        deadline = _now() + seconds if seconds else None
        awaited = {key: needs[key] for key in needs if key in self.graph and needs[key]["condition"] != STARTED}
        for key in awaited:
            self._report(key, "Waiting")
        if not awaited:
            return
        changed = self._subscribe()
        while awaited := {key: entry for key, entry in awaited.items() if not self._is_settled(key, entry)}:
            self._raise_if_cancelled()
            is_late = deadline is not None and _now() > deadline
            if is_late or not changed.wait(deadline and deadline - _now()):
                raise TimeoutError
            changed.clear()

    def cancel(self, reason: str = "the start was interrupted") -> None:
        """End all waiting, and start nothing more."""
        self._cancellation = reason
        self._wake()

    def _raise_if_cancelled(self) -> None:
        if self._cancellation:
            raise RefusalError(self._cancellation)

    def _start_service(self, wait_seconds: int | None, name: str) -> None:
        service = self.services[name]
        output = self._project.output
        self.wait_for(self.graph[name], wait_seconds)
        self._raise_if_cancelled()
        for container in service.containers:
            if container.state != "running":
                output.event("Container", container.name, "Starting")
        for container in self._backend.start(service, self._raise_if_cancelled):
            output.event("Container", container.name, "Started")

    def _subscribe(self) -> threading.Event:
        """Return a flag that is set whenever the state of a container may have changed."""
        with self._subscribing:
            if not self._waiters:
                Background(partial(self._receive, self._backend.subscribe()))
            self._waiters.append(threading.Event())
            return self._waiters[-1]

    def _receive(self, changes: Iterator[None]) -> None:
        try:
            for _ in changes:
                if self._cancellation:
                    return
                self._wake()
        except Exception as error:  # noqa: BLE001 - the waiting threads raise it
            self.cancel(str(error))

    def _wake(self) -> None:
        for waiter in self._waiters:
            waiter.set()

    def _is_settled(self, name: str, entry: JSONObject) -> bool:
        """Whether a dependency meets its condition, or is optional and has failed. Raise if a required one has."""
        condition = entry["condition"]
        try:
            verdicts = [_meets(status, condition) for status in self._backend.statuses(self.services[name])]
        except _UnmetError as error:
            self._fail(name, entry, str(error))
            return True
        if all(verdicts):
            self._report(name, "Exited" if condition == COMPLETED else "Healthy")
        return all(verdicts)

    def _fail(self, name: str, entry: JSONObject, reason: str) -> None:
        is_job = entry["condition"] == COMPLETED
        if not entry["required"]:
            summary = f'optional dependency "{name}" {reason if is_job else "failed to start"}'
            self._report(name, f"Skipped: {summary}")
            self._project.output.warn(summary if is_job else f"{summary}: {reason}")
            return
        if is_job:
            reason = f'service "{name}" {reason}'
            self._report(name, f"Error {reason}")
        elif entry["condition"] == HEALTHY:
            reason = f"dependency failed to start: {reason}"
            self._report(name, f"Error dependency {name} failed to start")
        raise RefusalError(reason)

    def _report(self, name: str, status: str) -> None:
        self._project.output.report(self.services[name].containers, status)


def _meets(status: Status, condition: str) -> bool:
    has_exited = status.state == "exited"
    if condition == COMPLETED:
        if has_exited and status.exit_code:
            raise _UnmetError(f"didn't complete successfully: exit {status.exit_code}")
        return has_exited
    if has_exited:
        raise _UnmetError(f"container {status.name} exited ({status.exit_code})")
    if not status.health:
        if condition == HEALTHY:
            raise _UnmetError(f"container {status.name} has no healthcheck configured")
        return status.state == "running"
    if status.health == "unhealthy":
        raise _UnmetError(f"container {status.name} is unhealthy")
    return status.health == "healthy"
