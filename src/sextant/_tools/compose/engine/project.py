"""One command's project, and its containers.

A project has two kinds of containers, networks and volumes. Those of ``sextant compose`` name its place in the cluster.
Those of Docker Compose have only its name and perhaps its folder, which tells them from a namesake's.
"""

import functools
import os
import re
from collections.abc import Callable, Collection, Iterable, Mapping

from sextant._cluster.layout import Layout
from sextant._shared.foundation.files.folders import is_gone
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.compose_labels import folder_of_docker_compose
from sextant._shared.kube.kinds.project_names import HOME_LABEL, PROJECT_LABEL
from sextant._tools.compose import labels
from sextant._tools.compose.context import Context
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.engine.client import Engine, NoEngineError, Stream
from sextant._tools.compose.settings import Settings

type Place = tuple[str, str]
"""The name and namespace of a project's record. Unlike Compose's name, no two projects share them."""


def place_of(listed: JSONObject) -> Place | None:
    """Return the project of a container, network or volume. Labels do not tell it, as an image's are inherited."""
    extension = listed.get("Sextant")
    return (extension["Project"], extension["Namespace"]) if extension else None


class Container:
    """A container as it was when the engine listed it. A replica has a ``number`` from 1, and a one-off has 0."""

    def __init__(self, summary: JSONObject) -> None:
        self.summary = summary
        self.id: str = summary["Id"]
        self.path = f"/containers/{self.id}"
        self.state: str = summary["State"]
        self.labels: dict[str, str] = summary["Labels"] or {}
        self.place = place_of(summary)
        self.engine_name: str = next(name[1:] for name in summary["Names"] if name.count("/") == 1)  # no legacy link
        own = self.labels if self.place else {}
        self.docker_folder = "" if self.place else folder_of_docker_compose(self.labels, summary["ImageID"])
        """The project's folder, if Docker Compose has made the container."""
        self.name = own.get(labels.CONTAINER_NAME, self.engine_name)
        if self.docker_folder:  # an interrupted replacement leaves a prefix
            self.name = re.sub("^[0-9a-f]{12}_", "", self.name)
        self.image: str = own.get(labels.IMAGE_NAME) or summary["Image"]
        self.service = self.labels.get(labels.SERVICE, "")
        of_compose = self.labels if self.place or self.docker_folder else {}
        self.is_one_off = of_compose.get(labels.ONE_OFF) == "True"
        number = of_compose.get(labels.NUMBER, "")
        self.number = int(number) if number.isdecimal() and not self.is_one_off else 0

    @property
    def is_active(self) -> bool:
        return self.state in ("running", "restarting", "paused")

    @property
    def short_name(self) -> str:
        """The name before its lines in a log, such as ``web-1``."""
        project = self.labels.get(labels.PROJECT, "")
        usual_names = (separator.join([project, self.service, str(self.number)]) for separator in "-_")
        return self.name[len(project) + 1 :] if self.name in usual_names else self.name


def list_containers(engine: Engine, *label_filters: str) -> list[Container]:
    return list(map(Container, engine.get("/containers/json", {"all": True, "filters": {"label": label_filters}})))


def project_containers(layout: Layout) -> list[Container]:
    """Return the containers that ``sextant compose`` has made, of all projects."""
    return [one for one in _compose_containers(layout) if one.place]


def docker_compose_projects(layout: Layout) -> dict[tuple[str, str], list[Container]]:
    """Return the containers that Docker Compose has made, by their project's name and first file."""
    projects: dict[tuple[str, str], list[Container]] = {}
    for container in _compose_containers(layout):
        if container.docker_folder:
            first_file = container.labels.get(labels.CONFIG_FILES, "").partition(",")[0]
            projects.setdefault((container.labels[labels.PROJECT], os.path.realpath(first_file)), []).append(container)
    return projects


def _compose_containers(layout: Layout) -> list[Container]:
    """Return the containers that have Compose's label. Without an engine, none are seen."""
    try:
        return list_containers(Engine(layout.docker_socket), labels.PROJECT)
    except NoEngineError:
        return []


def find_place(containers: Iterable[Container], definition: Definition) -> Place | None:
    """Return the place of the containers that were made from a definition's folder and first file, under its name."""
    own = {labels.PROJECT: definition.name, labels.WORKING_DIR: str(definition.directory)}
    namesakes = (one for one in containers if own.items() <= one.labels.items())
    first_file = str(definition.files[0])
    places = {one.place for one in namesakes if first_file in one.labels.get(labels.CONFIG_FILES, "").split(",")}
    return places.pop() if len(places) == 1 else None


class Project(Context):
    """``name`` is Compose's name for it. It has no ``place`` before its first ``up``."""

    name: str = ""
    has_engine = True
    """False while the cluster is stopped, or if its node has none. The project then has nothing there."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.engine = Engine(self.layout.docker_socket)
        self.place: Place | None = None

    def is_home(self, folder: str) -> bool:
        """Whether what Docker Compose has made in ``folder``, under the project's name, is this project's.

        A folder that is gone has been moved. With ``-p``, the name alone decides.
        """
        own = (self.folder, self.definition.directory) if self.definition else (self.folder,)
        return bool(self.choice.name) or os.path.realpath(folder) in map(str, own) or is_gone(folder)

    def owns(self, listed: JSONObject) -> bool:
        """Whether either Compose has made a network or volume for this project."""
        if place := place_of(listed):
            return place == self.place
        given = listed.get("Labels") or {}
        if given.get(labels.PROJECT) != self.name or not given.keys() & {labels.NETWORK, labels.VOLUME}:
            return False
        return labels.FOLDER_KEY not in listed or self.is_home(listed[labels.FOLDER_KEY])

    def has(self, container: Container) -> bool:
        """Whether either Compose has made a container for this project."""
        return self._has(container, self._data_volumes)

    def own(self, containers: Iterable[Container]) -> list[Container]:
        """Return those of ``containers`` that the project has. The engine is asked for its volumes once at most."""
        data_volumes = functools.cache(self._data_volumes)
        return [one for one in containers if self._has(one, data_volumes)]

    def others(self) -> list[Container]:
        """Return the engine's containers that the project does not have."""
        listed = list_containers(self.engine)
        own = set(self.own(listed))
        return [one for one in listed if one not in own]

    def _has(self, container: Container, data_volumes: Callable[[], set[str]]) -> bool:
        if container.place:
            return container.place == self.place
        if not (container.docker_folder and container.labels[labels.PROJECT] == self.name):
            return False
        if self.is_home(container.docker_folder):
            return True
        return not data_volumes().isdisjoint(mount.get("Name") for mount in container.summary["Mounts"])

    def _data_volumes(self) -> set[str]:
        """Return the names of the volumes with the project's own data. Docker Compose takes those in any folder."""
        return {one["Name"] for one in self.volumes() if place_of(one) and not one["Sextant"]["External"]}

    def is_build_of_docker_compose(self, image: JSONObject) -> bool:
        """Whether an image has the label of Docker Compose's build with BuildKit, or without. Ours have neither."""
        given = image["Config"].get("Labels") or {}
        return given.get(labels.PROJECT) == self.name or labels.BUILDER in given

    def has_event(self, attributes: Mapping[str, str]) -> bool:
        """Whether one of ``events`` is about a container of this project, and not of a namesake."""
        if PROJECT_LABEL in attributes:
            return (attributes[PROJECT_LABEL], attributes.get(HOME_LABEL)) == self.place
        return labels.CONFIG_HASH in attributes and self.is_home(attributes.get(labels.WORKING_DIR, ""))

    def containers(
        self,
        services: Collection[str] = (),
        *,
        all: bool = False,  # noqa: A002 - Docker's word
        one_offs: bool = False,
    ) -> list[Container]:
        """Return the active or ``all`` containers of the ``services``, or else of any service, orphans included."""
        if not self.has_engine:
            return []
        listed = list_containers(self.engine, f"{labels.PROJECT}={self.name}")
        own = self.own(one for one in listed if not services or one.service in services)
        wanted = (one for one in own if (all or one.is_active) and (one_offs or not one.is_one_off))
        return sorted(wanted, key=lambda one: (one.is_one_off, one.service, one.number))

    def volumes(self) -> list[JSONObject]:
        if not self.has_engine:
            return []
        return list(filter(self.owns, self.engine.get("/volumes")["Volumes"] or ()))

    def networks(self) -> list[JSONObject]:
        return list(filter(self.owns, self.engine.get("/networks")))

    def events(self, **period: str | None) -> Stream:
        """Subscribe to the events of the project's containers, and of its namesakes'."""
        own = [f"{labels.PROJECT}={self.name}"]
        return self.engine.stream("GET", "/events", {"filters": {"type": ["container"], "label": own}, **period})
