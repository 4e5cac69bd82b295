"""Follows containers' output through restarts and replacements, for ``logs --follow`` and an attached ``up``.

A thread copies the output of each run. The engine's events tell when a run has begun or ended, but they may be handled
late. So a copy prints all since the end of the run before, and is known by the start time of the run that it has found.
"""

import queue
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.backend import Exit, History
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, EngineError, NoEngineError, Stream, ignoring
from sextant._tools.compose.engine.lines import print_stream
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.engine.terminal import attach_to
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.threads import Background

_NOT_IMPLEMENTED = 501


def period_query(since: float | None, until: float | None) -> dict[str, str]:
    times = {"since": since, "until": until}
    return {name: f"{time:.6f}" for name, time in times.items() if time is not None}


def log_query(history: History) -> dict[str, object]:
    tail = "all" if history.tail is None else history.tail
    return {"tail": tail, "timestamps": history.has_timestamps, **period_query(history.since, history.until)}


def open_log(project: Project, container: Container, query: Mapping[str, object]) -> Stream | None:
    """Return a container's log. One that is gone has none, and neither has one with the driver ``none``."""
    try:
        with ignoring(NOT_FOUND, CONFLICT):
            return project.engine.stream("GET", f"{container.path}/logs", {"stdout": True, "stderr": True, **query})
    except EngineError as error:
        if error.status != _NOT_IMPLEMENTED:
            raise
        project.output.warn(f'Can\'t retrieve logs for "{container.name}": {error}')
    return None


class Follower:
    """Watches the replicas of the services that are ``is_watched``, and prints those that are also ``is_shown``.

    With a ``history``, the query of a log, it begins there. Without, it attaches: make it before the containers start.
    """

    def __init__(
        self,
        project: Project,
        printer: Printer,
        is_watched: Callable[[Container], bool],
        is_shown: Callable[[Container], bool],
        history: Mapping[str, object] | None = None,
    ) -> None:
        self._project = project
        self._printer = printer
        self._is_watched = is_watched
        self._is_shown = is_shown
        self._history = history
        self._inbox: queue.SimpleQueue[JSONObject | Exception | None] = queue.SimpleQueue()
        self._containers: dict[str, Container] = {}
        self._copies: dict[str, Background[None]] = {}
        self._copied_runs: dict[str, str] = {}
        self._ended_at: dict[str, str] = {}
        self._spawn(partial(self._receive, project.events()))
        self._discover()
        containers = self._containers.values()
        self._unfinished = {one.id for one in containers if history is None or one.state != "exited"}
        if history is not None and not any(one.is_active for one in containers):
            self._unfinished.clear()  # those that are only created may never start
        self._attached_early: set[str] = set()
        for container in filter(is_shown, containers):
            if history is None and container.state in ("created", "exited"):
                self._attached_early.add(container.id)
                self._copy(container, attach_to(project.engine, container.id, has_stdin=False))
            else:
                self._follow_log(container, history or {"tail": 0})

    def exits(self, comeback_seconds: float = 0, *, is_endless: bool = False) -> Iterator[Exit[Container]]:
        killed: set[str] = set()
        seconds = 0.0
        while event := self._next_event(None if self._unfinished or is_endless else seconds):
            action = event["Action"]
            key = event["Actor"]["ID"]
            if action == "create":
                self._discover()
            if not (container := self._containers.get(key)):
                continue
            if action == "kill":
                killed.add(key)
            elif action == "destroy":
                self._unfinished.discard(key)
            elif action == "create":
                self._unfinished.add(key)
            elif action == "start":
                killed.discard(key)
                self._started(container)
            elif action == "die":
                seconds = comeback_seconds if key in killed else 0
                yield self._died(container, event)
        for key in self._copies.keys() - self._unfinished:
            self._copies[key].result()

    def close(self) -> None:
        self._inbox.put(None)

    def _next_event(self, seconds: float | None) -> JSONObject | None:
        try:
            item = self._inbox.get(timeout=seconds)
        except queue.Empty:
            return None
        if isinstance(item, Exception):
            raise item
        return item

    def _receive(self, events: Stream) -> None:
        with events:
            for event in events.documents():
                self._inbox.put(event)
        raise NoEngineError("its node has stopped")

    def _discover(self) -> None:
        self._containers |= {one.id: one for one in self._project.containers(all=True) if self._is_watched(one)}
        self._printer.register(one.short_name for one in self._containers.values() if self._is_shown(one))

    def _started(self, container: Container) -> None:
        self._unfinished.add(container.id)
        if container.id in self._attached_early:
            self._attached_early.remove(container.id)
        elif self._is_shown(container):
            since = self._ended_at.get(container.id)
            self._follow_log(container, {**(self._history or {}), "tail": None, "since": since})

    def _died(self, container: Container, event: JSONObject) -> Exit[Container]:
        key = container.id
        state = self._state(container)
        self._ended_at[key] = "{}.{:09}".format(*divmod(event["timeNano"], 10**9))
        is_running = state.get("Status") in ("running", "paused")
        copies_later_run = is_running and state["StartedAt"] == self._copied_runs.get(key)
        if key in self._copies and not copies_later_run:
            self._copies.pop(key).result()
        end = Exit(container, int(event["Actor"]["Attributes"]["exitCode"]), is_restarting=bool(state.get("Running")))
        if not end.is_restarting:
            self._unfinished.discard(key)
        if self._is_shown(container):
            self._printer.exited(container.short_name, end.code, is_restarting=end.is_restarting)
        return end

    def _follow_log(self, container: Container, query: Mapping[str, object]) -> None:
        while (state := self._state(container)) and state["StartedAt"] != self._copied_runs.get(container.id):
            if not (log := open_log(self._project, container, {**query, "follow": True})):
                return
            if (self._state(container) or state)["StartedAt"] == state["StartedAt"]:
                self._copied_runs[container.id] = state["StartedAt"]
                self._ended_at.setdefault(container.id, _unix_time(state["FinishedAt"]))
                self._copy(container, log)
                return
            log.close()  # it may be that of either run

    def _state(self, container: Container) -> JSONObject:
        with ignoring(NOT_FOUND):
            return dict(self._project.engine.get(f"{container.path}/json")["State"])
        return {}

    def _copy(self, container: Container, source: Stream) -> None:
        copy = partial(print_stream, self._printer, container.short_name, source, keeps_stderr=self._history is None)
        self._copies[container.id] = self._spawn(copy)

    def _spawn(self, work: Callable[[], None]) -> Background[None]:
        def report_failure() -> None:
            try:
                work()
            except Exception as error:
                self._inbox.put(error)
                raise

        return Background(report_failure)


def _unix_time(timestamp: str) -> str:
    return f"{max(0, datetime.fromisoformat(timestamp).timestamp()):.6f}"
