"""Follows the logs of pods on other machines through the API, which vouches for whose output it is."""

import asyncio
import logging
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.lines import LineSplitter
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.collector.cluster import PODS, RestClient, StatusError
from sextant._systems.collector.processors.k8s_attributes.owners import Object
from sextant._systems.collector.receivers.pod_logs.multiline import MAX_CHARACTERS
from sextant._systems.collector.receivers.pod_logs.streams import Outbox, Run, parse_time

MAX_FOLLOWED: Final = 250
"""How many containers are followed at a time. Each takes one of the client's 256 connections."""
_FIRST_LINES: Final = 10_000
"""How far back the log of a container is read that has no position yet."""
_BYTES_PER_SECOND: Final = 4 << 20
_STATUSES: Final = ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses")

Position = tuple[int, int]
"""The time of the last line that was read, and how many lines with that time were read."""


class RemoteLogs:
    """Reads each run of each container once. ``positions`` are by ``UID/CONTAINER``."""

    def __init__(self, client: RestClient, outbox: Outbox, clock: Clock, logger: logging.Logger) -> None:
        self.positions: dict[str, Position] = {}
        self._client = client
        self._outbox = outbox
        self._clock = clock
        self._logger = logger
        self._tasks = TaskSet(lambda error: logger.error("a container's log is no longer read", exc_info=error))
        self._slots = asyncio.Semaphore(MAX_FOLLOWED)
        self._statuses: dict[str, Object] = {}
        self._changed: dict[str, asyncio.Event] = {}

    def observe(self, pod: Object) -> None:
        """Start to follow the containers of a pod that have begun to run."""
        metadata = pod["metadata"]
        for key, status in _containers(pod):
            if key not in self._statuses and not (status.get("containerID") or status.get("restartCount")):
                continue
            self._statuses[key] = status
            if key in self._changed:
                self._changed[key].set()
            else:
                self._changed[key] = asyncio.Event()
                run = Run(metadata["namespace"], metadata["name"], metadata["uid"], status["name"], 0)
                self._tasks.spawn(self._follow(key, run), name="container log")

    def forget(self, pod: Object) -> None:
        """Let the readers of a deleted pod end, once their streams have."""
        for key, _ in _containers(pod):
            if self._statuses.pop(key, None) is not None:
                self._changed[key].set()

    def prune(self) -> None:
        """Drop the positions of containers that no longer exist."""
        self.positions = {key: position for key, position in self.positions.items() if key in self._changed}

    async def stop(self) -> None:
        await self._tasks.cancel()

    async def _follow(self, key: str, run: Run) -> None:
        finished, pauses = -1, Backoff(1, 120)
        while (status := self._statuses.get(key)) is not None:
            self._changed[key].clear()
            restart = status.get("restartCount") or 0
            if restart <= finished:
                await self._changed[key].wait()
                continue
            try:
                if restart - 1 > finished:  # the run before this one was not read to its end
                    await self._read(key, run._replace(restart=restart - 1), "previous")
                    finished = restart - 1
                await self._read(key, run._replace(restart=restart), "follow")
            except (StatusError, TransportError, TimeoutError) as error:
                if not pauses.attempts and key in self._statuses:
                    self._logger.info("the log of %s/%s is not read for now: %s", run.namespace, run.pod, error)
            else:
                pauses.reset()
                if "running" not in (status.get("state") or {}):  # else the stream may have been cut
                    finished = restart
                    continue
            await self._clock.sleep(pauses.next())
        del self._changed[key]

    async def _read(self, key: str, run: Run, mode: str) -> None:
        known = self.positions.get(key)
        since = datetime.fromtimestamp(known[0] // 10**9, UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if known else ""
        query = [("container", run.container), ("timestamps", "true"), (mode, "true")]
        query.append(("sinceTime", since) if known else ("tailLines", str(_FIRST_LINES)))
        if self._slots.locked():
            self._logger.warning("%s/%s waits: %d containers are being followed", run.namespace, run.pod, MAX_FOLLOWED)
        async with self._slots:
            try:
                path = PODS.path(run.namespace, run.pod, "log")
                response = await self._client.stream("GET", path, query, accept="text/plain, */*")
            except StatusError as error:
                if mode == "previous" and error.code == 400:  # the node has removed that run
                    return
                raise
            try:
                cursor, splitter = _Cursor(known), LineSplitter()
                while piece := await response.read():
                    lines = splitter.feed(piece)
                    if len(splitter.rest) > MAX_CHARACTERS:
                        lines += splitter.feed(b"\n ")  # an empty time, or the pod's text could pass for one
                    await self._take(key, run, cursor, lines)
                    await self._clock.sleep(len(piece) / _BYTES_PER_SECOND)
                await self._take(key, run, cursor, [bytes(splitter.rest)] if splitter.rest.strip() else [])
            finally:
                await response.close()

    async def _take(self, key: str, run: Run, cursor: _Cursor, lines: list[bytes]) -> None:
        while self._outbox.is_blocked:
            await self._clock.sleep(1)
        stream = self._outbox.stream(run)
        for time, text in cursor.new_lines(lines):
            stream.add_line(time, text)
        if cursor.position[0]:
            self.positions[key] = cursor.position
        await self._outbox.added(sum(map(len, lines)))


class _Cursor:
    """Skips the lines up to a position, since the API goes back to the start of its second."""

    def __init__(self, known: Position | None) -> None:
        self.position = known or (0, 0)
        self._to_skip = self.position[1]
        self._is_new = known is None

    def new_lines(self, lines: list[bytes]) -> Iterator[tuple[int, bytes]]:
        for line in lines:
            stamp, _, text = line.partition(b" ")
            last, count = self.position
            try:
                time = parse_time(stamp)
            except ValueError:  # the rest of a line that was too long
                if self._is_new:
                    yield last, line.removeprefix(b" ")
                continue
            if not self._is_new and (time < last or (time == last and self._to_skip)):
                self._to_skip -= time == last
                continue
            self._is_new, self.position = True, (time, count + 1 if time == last else 1)
            yield time, text


def _containers(pod: Object) -> Iterator[tuple[str, Object]]:
    for name in _STATUSES:
        for status in (pod.get("status") or {}).get(name) or ():
            yield f"{pod['metadata']['uid']}/{status['name']}", status
