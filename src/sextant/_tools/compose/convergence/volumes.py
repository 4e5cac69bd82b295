"""Finds and creates a project's named volumes.

The data is in a claim, which ``dev`` mounts too. So a volume is found by its claim, whatever the engine calls it.
"""

import sys
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from sextant._shared.foundation.consent import can_ask, is_yes, show_question
from sextant._tools.compose import labels
from sextant._tools.compose.convergence.names import with_suffix
from sextant._tools.compose.engine.project import Container, Project, list_containers, place_of
from sextant._tools.compose.engine.volumes import claim_of, list_volumes, mounted
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.threads import in_parallel

if TYPE_CHECKING:
    from sextant._tools.compose.configs.plans import VolumePlan


class Volumes:
    """The planned volumes. ``names`` has the engine's name for each key whose volume exists."""

    def __init__(self, project: Project, plans: Mapping[str, VolumePlan]) -> None:
        self._project = project
        self._plans = plans
        self._live = list_volumes(project) if plans else {}
        self.names = {key: name for key, plan in plans.items() if (name := self._find(plan))}

    def _find(self, plan: VolumePlan) -> str:
        for name, volume in self._live.items():
            if plan.claim and claim_of(self._project, volume) == plan.claim:
                return name
        for name in (plan.name, with_suffix(self._project, plan.name)):
            volume = self._live.get(name, {})
            if not plan.claim and self._project.owns(volume) and volume["Options"]:
                return name
        return plan.name if self._is_unmanaged(plan.name) and not self._is_of_other_folder(plan) else ""

    def _is_of_other_folder(self, plan: VolumePlan) -> bool:
        """Whether Docker Compose has made the volume of that name for a namesake, and the project does not share it."""
        live = self._live[plan.name]
        project = self._project
        is_of_namesake = (live["Labels"] or {}).get(labels.PROJECT) == project.name and not project.owns(live)
        is_of_namesake = is_of_namesake and labels.FOLDER_KEY in live and not plan.is_external
        return is_of_namesake and plan.name not in mounted(project.containers(all=True, one_offs=True))

    def _is_unmanaged(self, name: str) -> bool:
        """Whether one of Docker's clients has made a volume."""
        return name in self._live and not place_of(self._live[name])

    def check(self) -> None:
        """Raise if an external volume is missing. A claim takes precedence over a volume of Docker's clients."""
        unmanaged = {key for key, name in self.names.items() if self._is_unmanaged(name)}
        for plan in self._plans.values():
            if self._has_claim_and_volume(plan):
                self._warn_of_unused(plan)
        doubtful = {key: plan for key, plan in self._plans.items() if plan.is_external or key in unmanaged}
        if not doubtful:
            return
        from sextant._tools.compose.convergence.cluster.claims import has_claim

        for key, plan in doubtful.items():
            is_required = key not in unmanaged
            if plan.claim and has_claim(
                self._project, plan.claim, is_external=plan.is_external, is_required=is_required
            ):
                if key in unmanaged and self._project.owns(self._live[plan.name]):
                    self._warn_of_unused(plan)
                self.names.pop(key, None)
            elif not (plan.is_external or self._project.owns(self._live[plan.name])):
                self._project.output.warn(
                    f'volume "{plan.name}" already exists but was not created by Docker Compose. '
                    "Use `external: true` to use an existing volume"
                )
        self._live = list_volumes(self._project)  # a claim's twin may have been replaced

    def _has_claim_and_volume(self, plan: VolumePlan) -> bool:
        """Whether the project has a volume from each Compose under one name, as 0.4.0 allowed."""
        is_of_docker_compose = self._is_unmanaged(plan.name) and self._project.owns(self._live[plan.name])
        return is_of_docker_compose and self._find(plan) != plan.name

    def _warn_of_unused(self, plan: VolumePlan) -> None:
        self._project.output.warn(
            f'volume "{plan.name}" exists twice: the claim {plan.claim} is mounted, and not the volume of Docker '
            f"Compose. Copy what you need of it, and then run 'docker volume remove {plan.name}'"
        )

    def to_replace(self, *, may_ask: bool) -> list[str]:
        """Return the volumes whose settings have changed, and whose data the user gives up at a terminal."""
        keys = []
        for key in filter(self._has_changed, self.names):
            problem = f'Volume "{self._plans[key].name}" exists but doesn\'t match configuration in compose file.'
            if may_ask and can_ask() and _agrees(f"{problem} Recreate (data will be lost)?"):
                if not all(map(self._project.has, self.users(key))):
                    raise RefusalError(f"{problem} It cannot be recreated, as another project uses it")
                keys.append(key)
            else:
                self._project.output.warn(f"{problem} It is kept: 'up' at a terminal, without --yes, offers a new one")
        return keys

    def _has_changed(self, key: str) -> bool:
        plan = self._plans[key]
        live = self._live[self.names[key]]
        is_own = self._project.owns(live) and not (plan.is_external or live.get("Sextant", {}).get("External"))
        return is_own and labels.have_other_settings(live, plan.body)

    def are_mounted(self, keys: Iterable[str], container: Container) -> bool:
        """Whether a container has those volumes of ``keys`` that exist."""
        return {self._find(self._plans[key]) for key in keys} - {""} <= mounted([container])

    def planned_names(self) -> set[str]:
        """Return the names of the planned volumes, also of those that do not exist yet."""
        return {*self.names.values(), *(plan.name for plan in self._plans.values())}

    def users(self, key: str) -> list[Container]:
        return [one for one in list_containers(self._project.engine) if self.names[key] in mounted([one])]

    def remove(self, key: str) -> None:
        name = self.names.pop(key)
        self._project.output.event("Volume", self._plans[key].name, "Removing")
        self._project.engine.delete(f"/volumes/{name}")
        del self._live[name]
        self._project.output.event("Volume", self._plans[key].name, "Removed")

    def declare_external(self) -> None:
        """Tell the engine of each volume that has gained or lost ``external``, which decides what may delete it."""
        for key, name in self.names.items():
            plan = self._plans[key]
            live = self._live[name]
            is_own = place_of(live) == self._project.place
            if plan.claim and is_own and live["Sextant"]["External"] != plan.is_external:
                self._project.engine.post("/volumes/create", body=plan.body | {"Name": name})

    def create_missing(self) -> None:
        in_parallel(self._create, [key for key in self._plans if key not in self.names])

    def _create(self, key: str) -> None:
        plan = self._plans[key]
        name = self._find(plan)
        if not name or self._is_unmanaged(name):
            name = with_suffix(self._project, plan.name) if plan.name in self._live else plan.name
        if not plan.is_external:
            self._project.output.event("Volume", plan.name, "Creating")
        self._project.engine.post("/volumes/create", body=plan.body | {"Name": name})
        if not plan.is_external:
            self._project.output.event("Volume", plan.name, "Created")
        self.names[key] = name


def _agrees(question: str) -> bool:
    show_question(question)
    return is_yes(sys.stdin.readline())
