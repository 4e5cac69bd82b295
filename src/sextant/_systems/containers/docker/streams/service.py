"""Connects each run of a container to its log and to the clients that wait for it."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError, UnsupportedError
from sextant._systems.containers.docker.model.logs import limits
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.docker.streams.attach import Attachment, AttachOptions
from sextant._systems.containers.docker.streams.clients import Client
from sextant._systems.containers.docker.streams.execs import Execs
from sextant._systems.containers.docker.streams.logs import LogQuery, Message, read_log
from sextant._systems.containers.docker.streams.tasks import find_task, require_task
from sextant._systems.containers.runtime.monitor.log import STDOUT
from sextant._systems.containers.runtime.pods.state import Container as Task
from sextant._systems.containers.runtime.tasks.monitor_link import MonitorLink


@dataclass(slots=True)
class _Run:
    task: Task
    monitor: MonitorLink
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class Streams:
    """The containers' stdio, logs and exec instances."""

    def __init__(self, daemon: Daemon, store: ContainerStore) -> None:
        self._daemon = daemon
        self._store = store
        self._runs: dict[str, _Run] = {}
        self._waiting: dict[str, set[Attachment]] = {}
        """By container, the attachments for its next run."""
        self.execs = Execs(daemon, store)

    async def recover(self) -> None:
        for container in self._store.all():
            if task := find_task(self._store, container):
                self._runs[container.id] = _Run(task, self._daemon.pods.containers.link(task))

    async def connect(self, container: Container, task: Task) -> None:
        """Connect a task that has been created and does not run yet, so that no output is missed."""
        log_limits = limits(container.host_config, is_in_project=container.extension is not None)
        await self._request(task, "configure", logPath=self._log_file(container), logLimits=log_limits)
        run = self._runs[container.id] = _Run(task, self._daemon.pods.containers.link(task))
        while waiting := self._waiting.get(container.id):
            await waiting.pop().connect(run.monitor, task)

    async def finish(self, container: Container) -> None:
        """Note the end of a run, or that it could not start. Attached clients still get the rest of its output."""
        if run := self._runs.pop(container.id, None):
            run.ended.set()
        for attachment in self._waiting.pop(container.id, ()):
            attachment.give_up()
        for instance in self.execs.of(container):
            if not instance.is_running and instance.exit_code is None:
                self.execs.forget(instance)

    async def release(self, container: Container) -> None:
        await self.finish(container)
        for instance in self.execs.of(container):
            self.execs.forget(instance)

    async def run_probe(self, container: Container, argv: Sequence[str], timeout_seconds: float) -> tuple[int, str]:
        """Run a health check, and return its exit code and output. Raises TimeoutError or DockerError."""
        return await self.execs.run_probe(container, argv, timeout_seconds)

    def exec_ids(self, container: Container) -> list[str]:
        return [instance.id for instance in self.execs.of(container) if instance.exit_code is None]

    def log_path(self, container: Container) -> str:
        """Return the path of the log's current file, or "" if the container has no log yet."""
        was_started = container.state.started_at or container.state.error
        return self._log_file(container) if was_started else ""

    def _log_file(self, container: Container) -> str:
        has_log = container.host_config["LogConfig"]["Type"] != "none"
        return str(self._store.directory(container) / "output-v1.log") if has_log else ""

    def read_log(self, container: Container, query: LogQuery, *, follow: bool) -> AsyncGenerator[list[Message]]:
        """Return batches of messages. With ``follow`` they go on to the end of the current run."""
        path = self._log_file(container)
        if not path:
            raise UnsupportedError("configured logging driver does not support reading")
        run = self._runs.get(container.id) if follow else None
        return read_log(Path(path), query, self._daemon.clock, run.ended if run else None)

    async def attach(self, container: Container, options: AttachOptions, client: Client) -> None:
        """Serve a client until the current run ends or, if there is none, the next one.

        The client may start the container at once, so nothing is awaited before it is noted as waiting.
        """
        attachment = Attachment(client, options, container.config, self._daemon.now())
        self._store.emit(container, "attach")
        try:
            if options.is_live and (run := self._runs.get(container.id)):
                await attachment.connect(run.monitor, run.task)
            elif options.is_live:
                self._waiting.setdefault(container.id, set()).add(attachment)
            await first_of(self._serve(container, options, client, attachment), attachment.receive_output())
        except UnsupportedError as error:
            await client.write(STDOUT, f"Error attaching: {error}\n".encode())
        finally:
            self._waiting.get(container.id, set()).discard(attachment)
            attachment.close()
        if attachment.has_detached:
            self._store.emit(container, "detach")

    async def _serve(self, container: Container, options: AttachOptions, client: Client, live: Attachment) -> None:
        if options.replays_log:
            query = LogQuery(options.streams, until=live.live_since or None)
            async with contextlib.aclosing(self.read_log(container, query, follow=False)) as batches:
                async for messages in batches:
                    for message in messages:
                        await client.write(*message)
        if options.is_live:
            await live.serve()

    async def resize(self, container: Container, height: int, width: int) -> None:
        task = require_task(self._store, container)
        await self._request(task, "resize", height=height & 0xFFFF, width=width & 0xFFFF)
        self._store.emit(container, "resize", height=str(height), width=str(width))

    async def _request(self, task: Task, operation: str, **fields: object) -> None:
        reply = await self._daemon.pods.containers.link(task).request(operation, (), id=task.id, **fields)
        if "error" in reply:
            raise DockerError(f"cannot {operation} the container's streams: {reply['error']}")
