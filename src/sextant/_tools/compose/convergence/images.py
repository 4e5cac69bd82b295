"""Decides which images are pulled or built before containers are created."""

from collections.abc import Iterable
from datetime import UTC, datetime

from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.creation import Creation
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.engine.client import NOT_FOUND, ignoring
from sextant._tools.compose.engine.project import Project
from sextant._tools.compose.errors import RefusalError
from sextant._tools.project.compose_file.syntax import duration

_PERIODS = {"daily": "1d", "weekly": "1w"}


class Images:
    """The images of some services. ``references`` has the node's name for each service's."""

    def __init__(self, project: Project, definition: Definition, services: Iterable[str], creation: Creation) -> None:
        self._project = project
        self._definition = definition
        self._creation = creation
        self._found: dict[str, JSONObject | None] = {}
        self._pulls: list[str] = []
        self._dated: set[str] = set()
        self._builds: list[str] = []
        self._built: list[str] = []
        self.references = {key: definition.node_image(key) for key in services}
        for key in self.references:
            entry = definition.services[key]
            if definition.builder_of(key):
                self._plan_build(key)
            else:
                self._plan_pull(entry["image"], entry)
            for hook in entry.get("pre_start", ()):
                if hook.get("image") not in (None, *map(definition.image, self.references)):
                    self._plan_pull(hook["image"], entry)

    def is_pending(self, service: str) -> bool:
        return service in self._builds or self.references[service] in self._pulls

    def of(self, service: str) -> JSONObject:
        """Return a service's image, as ``inspect`` shows it."""
        if image := self._find(self.references[service]):
            return image
        raise RefusalError(f"No such image: {self._definition.image(service)}")

    def provide(self) -> None:
        if self._pulls:
            from sextant._tools.compose.cluster.pulling import pull_all
            from sextant._tools.compose.convergence.cluster.sessions import in_session

            in_session(pull_all)(self._project, self._pulls)
            self._found.clear()
        for image in self._dated.intersection(self._pulls):  # a tag's time is the only one that the engine keeps
            self._project.engine.post(f"/images/{image}/tag", {"repo": image})
        if self._builds:
            from sextant._tools.compose.convergence.cluster.builds import build_images

            is_outdated = any(self._find(self.references[key]) for key in self._builds)
            build_images(self._project, self._builds, is_forced=self._creation.build or is_outdated)
            self._found.clear()
        self._built = self._builds
        self._pulls = []
        self._builds = []

    def remove_replaced(self) -> None:
        """Remove the earlier builds of the services that ``provide`` has built, unless containers use them."""
        if self._built:
            from sextant._tools.compose.convergence.cluster.builds import remove_earlier_builds

            remove_earlier_builds(self._project, self._built)

    def _plan_build(self, service: str) -> None:
        exists = self._has_last_build(service)
        if self._creation.no_build:
            is_named = self._find(self._definition.image(service)) is not None
            if not exists and (is_named or not self._find(self.references[service])):  # it may have been pulled
                self.references[service] = self._definition.image(service)
                self.of(service)
        elif self._creation.build or not exists or self._definition.services[service].get("pull_policy") == "build":
            self._builds.append(service)

    def _has_last_build(self, service: str) -> bool:
        """Whether a service's image is there under its internal name, and Docker Compose has not built a later one.

        Only a container shows that a build of Docker Compose is from this folder. Such a build gets the name.
        """
        project = self._project
        reference = self.references[service]
        own = self._find(reference)
        named = self._find(self._definition.image(service))
        if own and not named:  # `rmi` has removed Compose's name, and another has kept the image
            return any(one.summary["ImageID"] == own["Id"] for one in project.containers(all=True, one_offs=True))
        if not (named and project.is_build_of_docker_compose(named)) or (own and own["Id"] == named["Id"]):
            return own is not None
        if not any(one.docker_folder and one.summary["ImageID"] == named["Id"] for one in project.containers(all=True)):
            return False
        project.engine.post(f"/images/{named['Id']}/tag", {"repo": reference})
        self._found[reference] = named
        return True

    def _plan_pull(self, name: str, entry: JSONObject) -> None:
        policy = entry.get("pull_policy", "missing") if self._creation.pull == "policy" else self._creation.pull
        image = self._find(name)
        if not image and policy == "never":
            raise RefusalError(f"No such image: {name}")
        is_due = not image or policy == "always"
        if (seconds := _refresh_seconds(policy, entry)) is not None and "@" not in name:
            self._dated.add(name)
            is_due = not image or _tagged_at(image) + seconds < datetime.now(UTC).timestamp()
        if is_due:
            self._pulls.append(name)

    def _find(self, reference: str) -> JSONObject | None:
        if reference not in self._found:
            with ignoring(NOT_FOUND):
                self._found[reference] = self._project.engine.get(f"/images/{reference}/json")
        return self._found.setdefault(reference, None)  # only now, as other threads ask meanwhile


def _refresh_seconds(policy: str, entry: JSONObject) -> float | None:
    """Return after how long a policy pulls an image again, if that depends on the time."""
    period = (
        entry.get("pull_refresh_after") if policy == "refresh" else _PERIODS.get(policy, policy.partition("every_")[2])
    )
    try:
        return parse_seconds(duration(period)) if period else None
    except ValueError as error:
        raise RefusalError(f"pull_policy: {error}") from error


def _tagged_at(image: JSONObject) -> float:
    return datetime.fromisoformat(image["Metadata"]["LastTagTime"]).timestamp()
