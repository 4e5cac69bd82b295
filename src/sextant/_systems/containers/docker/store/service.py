"""The engine's containers in memory. Upstream counterpart: moby's ``container`` package."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec

from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.retries import retrying
from sextant._shared.kube.kinds import compose_labels as compose
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.containers.docker.container import Container, State
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import ConflictError, DockerError, InvalidParameterError, NotFoundError
from sextant._systems.containers.docker.files.archives import Archives
from sextant._systems.containers.docker.model import fields
from sextant._systems.containers.docker.model.config import merge_image
from sextant._systems.containers.docker.objects import Records
from sextant._systems.containers.docker.store.files import ContainerFiles, layer_key
from sextant._systems.containers.runtime.image.store import Image
from sextant._systems.containers.runtime.pods.state import Container as Task
from sextant._systems.containers.runtime.pods.state import Sandbox
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks

logger = logging.getLogger("sextant.docker")
WAIT_CONDITIONS = ("not-running", "next-exit", "removed")
_PROJECT_LABELS = ("com.docker.compose.", "sextant.dev/")


@dataclass(slots=True)
class Run:
    """One run of a container, with what the runtime has made for it so far."""

    sandbox: Sandbox | None = None
    task: Task | None = None
    is_stopping: bool = False
    """Whether a client has asked for its end, so that the restart policy does not apply."""


def _take_out_of_project(container: Container) -> None:
    """Leave only its own files to a service's container whose predecessor a restore has brought back.

    Compose would keep the newer of the two, and so give the service that one's anonymous volumes, which have gone.
    """
    for config in filter(None, (container.config, container.requested_config)):
        labels = config.get("Labels") or {}
        config["Labels"] = {key: value for key, value in labels.items() if not key.startswith(_PROJECT_LABELS)}
    container.extension = None
    container.mounts, container.mount_specs, container.resolved_sources = [], {}, {}
    container.host_config |= {"Binds": None, "Mounts": None, "VolumesFrom": None}


class ContainerStore:
    """Finds and saves containers. Whoever changes one holds its ``lock``."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._records = Records(daemon.client, "container", Container)
        self._containers: dict[str, Container] = {}
        self._locks = KeyedLocks()
        self._record_locks = KeyedLocks()
        self._layer_locks = KeyedLocks()
        self._waiters: dict[asyncio.Future[int], tuple[str, str]] = {}
        self.files = ContainerFiles(daemon)
        self.archives = Archives(daemon)
        self.names: dict[str, str] = {}
        """The IDs by name, also of the containers that are being created."""
        self.runs: dict[str, Run] = {}
        """By the container's ID, from the beginning of a start until the run's end is recorded."""
        self.listeners: set[Callable[[Container], None]] = set()
        """Called with each container that is added, saved or deleted."""

    async def load(self) -> None:
        recorded = await self._records.load()
        state = self._daemon.metadata.state
        sandboxes = {one.metadata.get("uid"): one for one in state.sandboxes.values()}
        for container in sorted(recorded, key=lambda container: -container.created_at):
            self._containers[container.id] = container
            self._enter_name(container)
            if container.state.status in ("running", "paused"):
                sandbox = sandboxes.get(container.pod_uid)
                tasks = state.containers_of(sandbox.id) if sandbox else []
                self.runs[container.id] = Run(sandbox, next(iter(tasks), None))
        for orphan in await asyncio.to_thread(self.files.reconcile, recorded):
            await self._adopt(orphan)

    def _enter_name(self, container: Container) -> None:
        """Reserve a stored container's name. One that is taken, as after a lost reply or a restore, gets a suffix."""
        if container.name in self.names:
            container.name += f"_{container.id[:12]}"
        self.names[container.name] = container.id

    async def _adopt(self, orphan: Container) -> None:
        """Record a container again. It counts as never started, so nothing restarts or removes it."""
        if orphan.name in self.names and compose.SERVICE in orphan.labels:
            _take_out_of_project(orphan)
        self._enter_name(orphan)
        logger.warning("container %s had files but no record: it is listed again, and not started", orphan.name)
        orphan.state = State()
        orphan.pod = orphan.failed_pod = ""
        for endpoint in orphan.networks.values():  # its network may have gone too, and come back with another ID
            endpoint.id = endpoint.network_id = ""
        await self.add(orphan)

    def __contains__(self, container: Container) -> bool:
        return container.id in self._containers

    def get(self, term: str) -> Container:
        """Return the container with this ID, name or beginning of an ID."""
        if not term:
            raise InvalidParameterError('invalid name or ID supplied: ""')
        if found := self._containers.get(term) or self._containers.get(self.names.get(term.removeprefix("/"), "")):
            return found
        matches = [container for container in self.all() if container.id.startswith(term)]
        if len(matches) > 1:
            raise InvalidParameterError(f"multiple IDs found with provided prefix: {term}")
        if not matches:
            raise NotFoundError(f"No such container: {term}")
        return matches[0]

    def all(self) -> list[Container]:
        return list(self._containers.values())

    def lock(self, container: Container) -> contextlib.AbstractAsyncContextManager[None]:
        return self._locks.hold(container.id)

    def emit(self, container: Container, action: str, **attributes: str) -> None:
        identity = {"image": container.config["Image"], "name": container.name}
        self._daemon.events.publish("container", action, container.id, attributes | container.labels | identity)

    # --- records ------------------------------------------------------------------------------------------------------

    async def add(self, container: Container) -> None:
        try:
            await self._write(container)
        except Exception:  # if only the reply was lost, the container would appear at the next start
            delete = partial(self._records.delete, container.id)
            self._daemon.spawn(retrying("deleting a container's record", delete, self._daemon.clock), "delete record")
            raise
        self._containers[container.id] = container
        self._announce(container)

    async def save(self, container: Container) -> None:
        """Store a container's changes, unless it has been removed."""
        self._announce(container)
        async with self._record_locks.hold(container.id):
            if container in self:
                await self._write(container)

    async def checkpoint(self, container: Container) -> None:
        """Save what has happened and cannot be undone. While the API server fails, a task keeps trying."""
        try:
            await self.save(container)
        except SextantError, TransportError, OSError:
            name = f"saving container {container.name}"
            retries = guard(name, lambda: self.save(container), self._daemon.clock, Backoff(1.0, 30.0), logger)
            self._daemon.spawn(retries, name)

    async def _write(self, container: Container) -> None:
        await self._records.save(container.id, container)
        await asyncio.to_thread(self.files.copy_record, container.id, msgspec.json.encode(container))

    async def delete(self, container: Container) -> None:
        """Delete a container's record, and free its name."""
        async with self._record_locks.hold(container.id):
            self.files.forget_record(container.id)
            await self._records.delete(container.id)
            del self._containers[container.id]
            del self.names[container.name]
        self._announce(container)

    def _announce(self, container: Container) -> None:
        for listener in self.listeners:
            listener(container)

    # --- files --------------------------------------------------------------------------------------------------------

    def directory(self, container: Container) -> Path:
        return self.files.root / container.id

    def layer_key(self, container: Container) -> str:
        return layer_key(container.id)

    async def mount(self, container: Container) -> Path:
        async with self._layer_locks.hold(container.id):
            self._require_name(container)
            image = self.files.find_image(container)
            if image is not None and image.id != container.image_id:
                logger.warning("container %s has lost its image, and gets %s instead", container.name, image.id)
                self._change_image(container, image)
                await self.checkpoint(container)
            return await self.files.mount(container)

    def _change_image(self, container: Container, image: Image) -> None:
        """Inherit from another image. The host name and the volumes were settled at ``create``, and stay."""
        inherited = fields.read_config(self._daemon.metadata.images.config(image).process or {})
        config = merge_image(container.requested_config or container.config, inherited)
        container.config = config | {key: container.config[key] for key in ("Hostname", "Domainname", "Volumes")}
        container.image_id = image.id

    @contextlib.asynccontextmanager
    async def rootfs(self, container: Container) -> AsyncIterator[Path]:
        """Give a container's root file system. ``rm`` does not wait for the block, which then fails at its end."""
        yield await self.mount(container)
        self._require_name(container)

    async def remove_files(self, container: Container) -> None:
        async with self._layer_locks.hold(container.id):
            await asyncio.to_thread(self.files.remove, container.id)

    def _require_name(self, container: Container) -> None:
        if self.names.get(container.name) != container.id:
            raise NotFoundError(f"No such container: {container.id}")

    # --- runs ---------------------------------------------------------------------------------------------------------

    def task(self, container: Container) -> Task | None:
        run = self.runs.get(container.id)
        return run.task if run else None

    def sandbox(self, container: Container) -> Sandbox | None:
        run = self.runs.get(container.id)
        return run.sandbox if run else None

    def wait(self, container: Container, condition: str) -> asyncio.Future[int]:
        """Return a future of the exit code for one of the ``WAIT_CONDITIONS``. The wait begins with this call."""
        waiter: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        if container not in self or (condition == "not-running" and not container.state.is_running):
            waiter.set_result(container.state.exit_code)
        else:
            self._waiters[waiter] = (container.id, condition)
            waiter.add_done_callback(self._waiters.pop)
        return waiter

    def notify(self, container: Container) -> None:
        """End the waits for a container that has just exited or been removed."""
        for waiter, (container_id, condition) in self._waiters.items():
            is_met = condition != "removed" or container not in self
            if container_id == container.id and is_met and not waiter.done():
                waiter.set_result(container.state.exit_code)

    async def pause(self, container: Container) -> None:
        async with self.lock(container):
            task = self.task(container)
            if container.state.status == "paused":
                raise ConflictError(f"Container {container.id} is already paused")
            if container.state.status == "restarting":
                raise ConflictError(f"Container {container.id} is restarting, wait until the container is running")
            if task is None or not task.pid:
                raise ConflictError(f"container {container.id} is not running")
            if not self.can_pause(container):
                raise DockerError(f"cannot pause container {container.id}: containers have no cgroups on this node")
            await self.set_paused(container, is_paused=True)

    async def unpause(self, container: Container) -> None:
        async with self.lock(container):
            if container.state.status != "paused":
                raise DockerError(f"Container {container.id} is not paused")
            await self.set_paused(container, is_paused=False)

    def can_pause(self, container: Container) -> bool:
        task = self.task(container)
        return task is not None and task.pid != 0 and self._daemon.context.cgroups.can_freeze(task.cgroups_path)

    async def set_paused(self, container: Container, *, is_paused: bool) -> None:
        """Freeze or thaw a running container, whose lock the caller holds."""
        task = self.task(container)
        assert task is not None, "a running container has a task"
        if is_paused:
            await self._daemon.pods.containers.handler(task).command("pause", task.id)
        else:  # unlike runc, this accepts a container that a signal has just ended
            self._daemon.context.cgroups.set_frozen(task.cgroups_path, frozen=False)
        container.state.status = "paused" if is_paused else "running"
        self.emit(container, "pause" if is_paused else "unpause")
        await self.checkpoint(container)

    @contextlib.asynccontextmanager
    async def paused(self, container: Container) -> AsyncIterator[None]:
        """Pause a container for the block, if it runs and the node can."""
        async with self.lock(container):
            pauses = container.state.status == "running" and self.can_pause(container)
            if pauses:
                await self.set_paused(container, is_paused=True)
        try:
            yield
        finally:
            async with self.lock(container):
                if pauses and container.state.status == "paused":
                    await self.set_paused(container, is_paused=False)
