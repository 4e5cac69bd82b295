"""Prints the logs of pods, and follows them through restarts and replacements."""

import asyncio
import os
from collections.abc import Callable, Iterator
from contextlib import aclosing
from datetime import datetime
from http import HTTPStatus

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.pod_logs import copy_log
from sextant._shared.kube.kinds.docker_restarts import is_stopped
from sextant._shared.kube.kinds.projects import State
from sextant._tools.compose.backend import Exit, History
from sextant._tools.compose.cluster.blocking import BlockingSession, Feed
from sextant._tools.compose.cluster.session import Container, Session, containers_of
from sextant._tools.compose.printer import STDERR, STDOUT, Printer

_COMEBACK_SECONDS = 3.0
"""The least time to wait for a stopped container's successor, as a pod takes longer to start than a container."""


def history_query(history: History) -> dict[str, str]:
    """Return the query for the lines of all of a container's runs, or for the tail of those."""
    return {"allRuns": "true"} | ({} if history.tail is None else {"tailLines": str(history.tail)})


def separate_streams() -> tuple[str, ...]:
    """Return the streams to ask for. Where both go to one file, a single request keeps the order of lines."""
    return ("All",) if os.path.sameopenfile(1, 2) else ("Stdout", "Stderr")


async def print_log(session: Session, container: Container, printer: Printer, history: History, **query: str) -> None:
    """Print a container's log. One that has not started, or is gone, has none."""
    if not container.replica.has_pod:
        return
    pod = container.replica.pod
    stream = STDERR if query.get("stream") == "Stderr" else STDOUT
    is_filtered = history.since is not None or history.until is not None
    query |= {
        "container": container.replica.container,
        "timestamps": str(is_filtered or history.has_timestamps).lower(),
    }

    def write(lines: list[bytes]) -> None:
        printer.lines(container.short_name, _in_period(lines, history) if is_filtered else lines, stream)

    with suppress_status(HTTPStatus.BAD_REQUEST), suppress_status(HTTPStatus.NOT_FOUND):
        if rest := await copy_log(session.client, meta.namespace(pod), meta.name(pod), [*query.items()], write):
            write([rest])


def _in_period(lines: list[bytes], history: History) -> list[bytes]:
    kept = []
    for line in lines:
        stamp, _, text = line.partition(b" ")
        time = datetime.fromisoformat(stamp.decode()).timestamp()
        if time >= (history.since or 0) and (history.until is None or time <= history.until):
            kept.append(line if history.has_timestamps else text)
    return kept


class PodFollower:
    """The ``Follower`` of pods. A run of a container is known by the runtime's id, and has a task that copies its log.

    The runs that were there at first begin at the ``history``, and later ones at their first line.
    """

    def __init__(
        self,
        cluster: BlockingSession,
        printer: Printer,
        is_watched: Callable[[Container], bool],
        is_shown: Callable[[Container], bool],
        history: History,
    ) -> None:
        self._session = cluster.session
        self._printer = printer
        self._history = history
        self._is_watched = is_watched
        self._is_shown = is_shown
        self._feed = Feed[Exit[Container]](cluster)
        self._before = cluster.call(self._containers())
        self._first_runs = {one.id for one in self._before}
        self._ended = {"", *(one.id for one in self._before if one.replica.state is not State.RUNNING)}
        self._copies: dict[str, list[asyncio.Task[None]]] = {}
        self._last_ending: asyncio.Task[None] | None = None
        self._was_stopped = False

    def exits(self, comeback_seconds: float = 0, *, is_endless: bool = False) -> Iterator[Exit[Container]]:
        seconds = max(comeback_seconds, _COMEBACK_SECONDS) if comeback_seconds else 0
        return self._feed.of(lambda publish: self._follow(publish, seconds, is_endless=is_endless))

    def close(self) -> None:
        self._feed.close()

    async def _follow(
        self, publish: Callable[[Exit[Container]], None], comeback_seconds: float, *, is_endless: bool
    ) -> None:
        self._publish = publish
        session = self._session
        self._printer.register(one.short_name for one in self._before if self._is_shown(one))
        for container in self._before:
            if container.replica.state is not State.RUNNING:
                await print_log(session, container, self._printer, self._history, **history_query(self._history))
        async with asyncio.TaskGroup() as group, aclosing(session.changes()) as changes:
            async for _ in changes:
                if not (await self._update(group) or is_endless or await self._comes_back(group, comeback_seconds)):
                    break
            if self._last_ending:
                await self._last_ending
            for copies in self._copies.values():
                for copy in copies:
                    copy.cancel()

    async def _containers(self) -> list[Container]:
        containers = containers_of(await self._session.all_services())
        return [one for one in containers if one.replica.has_pod and self._is_watched(one)]

    async def _update(self, group: asyncio.TaskGroup) -> bool:
        """Look for runs that have begun or ended. Return whether any container has not ended for good."""
        containers = await self._containers()
        self._printer.register(one.short_name for one in containers if self._is_shown(one))
        for container in containers:
            if container.id not in self._ended and container.id not in self._copies:
                self._copies[container.id] = self._begin_copies(group, container)
            for run, code in container.exit_codes.items():
                if run in self._copies:
                    self._ended.add(run)
                    self._was_stopped = is_stopped(container.replica.pod) or container.replica.state is State.REMOVING
                    ending = self._conclude(container, code, self._copies.pop(run), self._last_ending)
                    self._last_ending = group.create_task(ending)
        return any(container.replica.state is not State.EXITED for container in containers)

    def _begin_copies(self, group: asyncio.TaskGroup, container: Container) -> list[asyncio.Task[None]]:
        if not self._is_shown(container):
            return []
        query = {"follow": "true"}
        if container.id in self._first_runs:
            query |= history_query(self._history)
        copy = print_log(self._session, container, self._printer, self._history, stream="All", **query)
        return [group.create_task(copy)]

    async def _conclude(
        self,
        container: Container,
        code: int,
        copies: list[asyncio.Task[None]],
        earlier_ending: asyncio.Task[None] | None,
    ) -> None:
        """Tell of a run's end after its last line, and after the ends that were seen before it."""
        await asyncio.gather(*copies, *filter(None, [earlier_ending]))
        is_restarting = container.is_active
        if self._is_shown(container):
            self._printer.exited(container.short_name, code, is_restarting=is_restarting)
        self._publish(Exit(container, code, is_restarting))

    async def _comes_back(self, group: asyncio.TaskGroup, seconds: float) -> bool:
        """Whether a container runs after all, as another command is restarting it."""
        if await self._update(group):
            return True
        if not (self._was_stopped and seconds):
            return False
        await self._session.clock.sleep(seconds)
        return await self._update(group)
