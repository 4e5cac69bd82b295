"""Finds the task of a container that has to be running."""

from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.errors import ConflictError
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.runtime.pods.state import RUNNING
from sextant._systems.containers.runtime.pods.state import Container as Task


def find_task(store: ContainerStore, container: Container) -> Task | None:
    """Return the task of a running or paused container."""
    task = store.task(container)
    return task if task is not None and task.state == RUNNING else None


def require_task(store: ContainerStore, container: Container) -> Task:
    if container.state.status == "restarting":
        raise ConflictError(f"Container {container.id} is restarting, wait until the container is running")
    task = find_task(store, container)
    if task is None:
        raise ConflictError(f"container {container.id} is not running")
    return task
