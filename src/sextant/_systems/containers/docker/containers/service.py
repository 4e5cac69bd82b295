"""The operations on containers that the routes call."""

import asyncio
import contextlib
import signal

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.containers import creation, listing, names, pods, views
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.containers.reporting import Reporter
from sextant._systems.containers.docker.containers.supervisor import Supervisor
from sextant._systems.containers.docker.errors import ConflictError, DockerError, InvalidParameterError
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.model.config import CreateRequest, apply_update
from sextant._systems.containers.docker.model.resources import oci_resources
from sextant._systems.containers.docker.oci import machine
from sextant._systems.containers.runtime.errors import CRIError


class Containers:
    """Creates, changes, shows and removes containers. The ``supervisor`` starts and stops them."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._daemon = parts.daemon
        self._store = parts.store
        self._removing: set[str] = set()
        self.supervisor = Supervisor(parts)

    async def recover(self) -> None:
        await self.supervisor.recover()
        Reporter(self._parts, self.supervisor).start()

    async def create(self, request: CreateRequest, name: str = "", platform: str = "") -> tuple[Container, list[str]]:
        return await creation.create(self._parts, request, name, platform)

    async def rename(self, container: Container, requested: str) -> None:
        async with self._store.lock(container):
            old_name = self._store.get(container.id).name
            if requested.removeprefix("/") == old_name:
                raise InvalidParameterError("Renaming a container with the same name as its current name")
            try:
                container.name = names.reserve(self._store.names, requested, container.id)
            except DockerError as error:
                raise type(error)(f"Error when allocating new name: {error}") from None
            self._parts.networks.renamed(container)
            try:
                await self._store.save(container)
            except Exception:
                del self._store.names[container.name]
                container.name = old_name
                raise
            del self._store.names[old_name]
            self._store.emit(container, "rename", oldName=f"/{old_name}")

    async def update(self, term: str, changes: JSONObject, *, allows_any_port: bool = False) -> list[str]:
        """Change a container's limits and restart policy, and return the warnings.

        With ``allows_any_port``, a project's container accepts spare ports from now on.
        """
        machine.validate_cpus(changes)
        container = self._store.get(term)
        async with self._store.lock(container):
            previous = self._store.get(container.id).host_config
            updated = apply_update(previous, changes)
            warnings = machine.fit(updated, self._daemon)
            task = self._store.task(container)
            if task is not None and task.pid and oci_resources(updated) != oci_resources(previous):
                try:
                    await self._daemon.pods.containers.handler(task).update(task.id, oci_resources(updated))
                except CRIError as error:
                    raise DockerError(f"Cannot update container {container.id}: {error}") from error
                if sandbox := self._store.sandbox(container):
                    pods.weigh(self._daemon, sandbox, updated["CpuShares"])
            container.host_config = updated
            if allows_any_port and container.extension:
                container.extension.ports.any_port = True
            await self._store.checkpoint(container)
            self._store.emit(container, "update")
        return warnings

    async def remove(self, container: Container, *, is_forced: bool = False, removes_volumes: bool = False) -> None:
        if container.id in self._removing or container.state.status == "removing":
            raise ConflictError(f"removal of container {container.name} is already in progress")
        self._removing.add(container.id)
        try:
            while not await self._remove_if_stopped(container, removes_volumes=removes_volumes):
                if not is_forced:
                    raise ConflictError(_removal_refusal(container))
                with contextlib.suppress(ConflictError):  # it has ended by itself
                    await self.supervisor.kill(container, signal.SIGKILL)
        finally:
            self._removing.remove(container.id)

    async def _remove_if_stopped(self, container: Container, *, removes_volumes: bool) -> bool:
        async with self._store.lock(container):
            if container in self._store and not container.state.is_running:
                await creation.destroy(self._parts, container, removes_volumes=removes_volumes)
            return container not in self._store

    async def prune(self, filters: Filters) -> JSONObject:
        until = filters.until(self._daemon.now())
        deleted, reclaimed = [], 0
        for container in self._store.all():
            is_old = until is None or container.created_at <= until
            if is_old and not container.state.is_running and filters.matches_labels(container.labels):
                sizes = await self.sizes(container)
                if await self._remove_if_stopped(container, removes_volumes=False):
                    deleted.append(container.id)
                    reclaimed += sizes["SizeRw"]
        self._daemon.events.publish("container", "prune", "", {"reclaimed": str(reclaimed)})
        return {"ContainersDeleted": deleted or None, "SpaceReclaimed": reclaimed}

    def inspect(self, container: Container, version: tuple[int, ...]) -> JSONObject:
        return views.inspect(self._parts, container, version)

    async def summaries(
        self, filters: Filters, *, includes_stopped: bool, limit: int = 0, has_sizes: bool = False
    ) -> list[JSONObject]:
        containers = listing.select(self._parts, filters, includes_stopped=includes_stopped, limit=limit)
        summaries = views.summaries(self._parts, containers)
        if has_sizes:
            for container, summary in zip(containers, summaries, strict=True):
                sizes = await self.sizes(container)
                summary.update({key: size for key, size in sizes.items() if size})
        return summaries

    async def sizes(self, container: Container) -> dict[str, int]:
        written, total = await asyncio.to_thread(self._store.files.sizes, container)
        return {"SizeRw": written, "SizeRootFs": total}

    async def disk_usage(self) -> list[JSONObject]:
        return await self.summaries(Filters(), includes_stopped=True, has_sizes=True)


def _removal_refusal(container: Container) -> str:
    problem = f'cannot remove container "/{container.name}": container is {container.state.status}'
    if container.state.status == "paused":
        return f"{problem} and must be unpaused first"
    return f"{problem}: stop the container before removing or force remove"
