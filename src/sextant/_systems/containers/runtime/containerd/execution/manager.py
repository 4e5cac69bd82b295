"""The tasks of all namespaces: creating, deleting, and finding them again after a restart."""

import asyncio
import logging

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.execution.bundles import Bundles
from sextant._systems.containers.runtime.containerd.execution.client_task import ClientTask
from sextant._systems.containers.runtime.containerd.execution.handlers import runc_options
from sextant._systems.containers.runtime.containerd.execution.pods import PodView
from sextant._systems.containers.runtime.containerd.execution.process import read_json
from sextant._systems.containers.runtime.containerd.execution.specs import unpack_spec
from sextant._systems.containers.runtime.containerd.execution.task import Task
from sextant._systems.containers.runtime.errors import AlreadyExistsError, CRIError, NotFoundError, UnavailableError
from sextant._systems.containers.runtime.plugins.builtin import Pods
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks

_RECOVERY_SECONDS = 30.0

logger = logging.getLogger("sextant.runtime.containerd")


class TaskManager:
    """Holds the tasks, by namespace and id."""

    def __init__(self, daemon: Daemon) -> None:
        self.tasks: dict[tuple[str, str], Task] = {}
        self.is_released = False
        """Whether the node has been shut down, after which nothing is restarted."""
        self._daemon = daemon
        self._bundles = Bundles(daemon)
        self._locks = KeyedLocks()
        self._services: Pods = daemon.plugins("sandbox").single()
        self.pods = PodView(self._bundles, self._services, self.tasks)
        self._services.containers.on_release.append(self._delete_all)
        daemon.recoveries.append(self._recover_all)

    def get(self, namespace: str, id_: str) -> Task:
        if (namespace, id_) not in self.tasks:
            raise NotFoundError(f"task {id_} not found")
        return self.tasks[namespace, id_]

    def exists(self, namespace: str, id_: str) -> bool:
        """Whether a container has a task, even one that is still being created."""
        return (namespace, id_) in self.tasks or (self._bundles.path(namespace, id_) / "task.json").exists()

    def all(self, namespace: str) -> list[Task]:
        return [task for task in self.tasks.values() if task.namespace == namespace]

    async def create(self, namespace: str, container: JSONMapping, request: JSONMapping) -> Task:
        """Create a container's task from a ``CreateTaskRequest``. A failure is rolled back."""
        if problem := self._daemon.context.findings.problem:
            raise UnavailableError(problem)
        id_, runtime = container["id"], container["runtime"]
        record = {"runtime": runtime["name"], "options": runc_options(request.get("options") or runtime.get("options"))}
        async with self._locks.hold(f"{namespace}/{id_}"):
            if self.exists(namespace, id_):
                raise AlreadyExistsError(f"task {id_}")
            task = ClientTask(self._bundles, namespace, id_, record)
            try:
                await task.create(unpack_spec(container, "spec"), request)
            except Exception:
                await task.remove()
                raise
            self.tasks[namespace, id_] = task
        return task

    async def delete(self, task: Task) -> None:
        """Delete a task, killing what still runs."""
        async with self._locks.hold(f"{task.namespace}/{task.id}"):
            if self.tasks.get((task.namespace, task.id)) is task:
                await task.remove()
                del self.tasks[task.namespace, task.id]
                task.publish("delete", **task.init.describe() | {"id": ""})

    async def _delete_all(self) -> None:
        self.is_released = True
        await asyncio.gather(*(self.delete(task) for task in self.tasks.values() if isinstance(task, ClientTask)))
        await asyncio.gather(*(task.remove() for task in self.pods.ending))

    async def _recover_all(self) -> None:
        for namespace, id_ in self._bundles.existing():
            try:
                async with asyncio.timeout(_RECOVERY_SECONDS):  # a hook that hangs must not keep the runtime down
                    await self._recover(namespace, id_)
            except (CRIError, OSError) as error:
                logger.warning("task=%s/%s is left as it is until the next start: %r", namespace, id_, error)

    async def _recover(self, namespace: str, id_: str) -> None:
        task = self.tasks.get((namespace, id_))
        if record := read_json(self._bundles.path(namespace, id_) / "task.json"):
            task = ClientTask(self._bundles, namespace, id_, record)
        elif task is None:  # a bundle that was only begun, or the exec processes of a pod's container that has ended
            task = Task(self._bundles, namespace, id_, self._services.containers.default_handler)
        await task.recover()
        if task.init.pid:
            self.tasks[namespace, id_] = task
        else:
            await task.remove()
