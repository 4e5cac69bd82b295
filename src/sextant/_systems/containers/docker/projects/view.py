"""Follows the workloads and pods of one project, and its containers in the engine."""

from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import EventHandler
from sextant._shared.kube.client.resources import DEPLOYMENTS, JOBS, PODS
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.projects import ONE_OFF_LABEL, PROJECT_LABEL
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.engine import Engine
from sextant._systems.containers.docker.errors import NotFoundError
from sextant._systems.containers.docker.events import Events
from sextant._systems.containers.docker.projects.containers import (
    ShownContainer,
    actions_between,
    containers_of,
    shown_container,
)

_SYNC_SECONDS = 30.0


class ProjectView:
    """The ``containers`` of a project in one namespace, by ID, and their ``events``, while ``informers`` runs."""

    def __init__(self, informers: InformerFactory, namespace: str, project: str) -> None:
        if not namespace:  # an informer would watch them all
            raise ValueError("a view needs a namespace")
        self.containers: dict[str, ShownContainer] = {}
        self.events = Events(informers.client.clock)
        self._informers = informers
        self._place = (namespace, project)
        self._engine: Engine | None = None
        selection = Selection(labels=f"{PROJECT_LABEL}={project}")
        self._pods = informers.informer(PODS, namespace, selection)
        self._workloads = [informers.informer(kind, namespace, selection) for kind in (DEPLOYMENTS, JOBS)]
        for informer in (self._pods, *self._workloads):
            informer.add_handler(EventHandler(self._update, self._update, self._update))

    async def load(self, engine: Engine) -> None:
        """Wait until the containers are known."""
        await self._informers.wait_synced(_SYNC_SECONDS)
        if self._engine is None:
            self._engine = engine
            self.containers = self._read(engine)
            engine.store.listeners.add(self._note_change)

    def close(self) -> None:
        if self._engine is not None:
            self._engine.store.listeners.discard(self._note_change)

    def get(self, term: str) -> ShownContainer:
        """Return the container that has this name, or the only one whose ID begins so."""
        named = [one for one in self.containers.values() if one.name == term.removeprefix("/")]
        found = named[:1] or [one for one in self.containers.values() if term and one.id.startswith(term)]
        if len(found) != 1:
            raise NotFoundError(f"No such container: {term}")
        return found[0]

    def _read(self, engine: Engine) -> dict[str, ShownContainer]:
        workloads = [workload for informer in self._workloads for workload in informer.store.list()]
        shown = list(containers_of(workloads, self._pods.store.list()))
        shown += [shown_container(container) for container in engine.store.all() if self._is_member(container)]
        return {container.id: container for container in shown}

    def _is_member(self, container: Container) -> bool:
        extension = container.extension
        if extension is None or ONE_OFF_LABEL in extension.pod_labels:
            return False
        return (extension.namespace, extension.project) == self._place

    def _note_change(self, container: Container) -> None:
        if self._is_member(container):
            self._update()

    def _update(self, *_: object) -> None:
        if self._engine is None:
            return
        earlier = self.containers
        self.containers = self._read(self._engine)
        for key, container in (earlier | self.containers).items():
            for action in actions_between(earlier.get(key), self.containers.get(key)):
                attributes = container.labels | {"name": container.name, "image": container.image}
                if action == "die" and container.state.finished_at:
                    attributes["exitCode"] = str(container.state.exit_code)
                self.events.publish("container", action, key, attributes)
