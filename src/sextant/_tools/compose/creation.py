"""The flags that say which services get containers, and when the existing ones are replaced."""

from dataclasses import dataclass
from typing import Annotated

from sextant._tools.compose.definition import Definition
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Flag, RemoveOrphans, Services

Build = Annotated[bool, Flag("--build", "Build the images even if they exist.")]
Pull = Annotated[str, Flag("--pull", "When to pull images.", choices="always missing never policy")]
NoDeps = Annotated[bool, Flag("--no-deps", "Do not start the services that it depends on.")]
QuietBuild = Annotated[bool, Flag("--quiet-build", "Do not print the output of builds.")]
QuietPull = Annotated[bool, Flag("--quiet-pull")]


@dataclass(frozen=True, kw_only=True)
class Creation:
    """The flags of ``create``, which ``up`` extends. ``run``, ``scale`` and ``watch`` derive one from their own."""

    build: Build = False
    pull: Pull = "policy"
    no_deps: NoDeps = False
    quiet_build: QuietBuild = False
    quiet_pull: QuietPull = False
    remove_orphans: RemoveOrphans = False
    no_build: Annotated[
        bool, Flag("--no-build", "Fail if an image would have to be built.", excludes="build watch")
    ] = False
    force_recreate: Annotated[bool, Flag("--force-recreate", "Replace the containers even if nothing has changed.")] = (
        False
    )
    no_recreate: Annotated[
        bool,
        Flag(
            "--no-recreate",
            "Keep the containers that exist.",
            excludes="force_recreate always_recreate_deps renew_anon_volumes",
        ),
    ] = False
    scale: Annotated[tuple[str, ...], Flag("--scale", "Run this many replicas; repeatable.", "SERVICE=NUMBER")] = ()
    yes: Annotated[bool, Flag("-y --yes", "Keep a volume whose definition has changed, without asking.")] = False
    services: Services = ()

    # Of these, only ``up`` has flags.
    no_start: bool = False
    always_recreate_deps: bool = False
    renew_anon_volumes: bool = False
    timeout: int | None = None
    wait_timeout: int | None = None

    one_off: str = ""
    """The service of ``run``. It gets its image, networks and volumes, and its replicas are left as they are."""

    def chosen(self, definition: Definition) -> list[str]:
        """Return the services that get containers: the named ones, or all, with their dependencies."""
        requested = definition.requested
        named = list(self.services or requested.services)
        names = named if self.no_deps else requested.with_dependencies(named)
        if not (names or definition.has_all_resources):
            raise RefusalError("no service selected")
        return names

    def is_named(self, service: str) -> bool:
        """Whether the command is about a service, and does not only need it as a dependency."""
        return not self.services or service in self.services

    def forces(self, service: str) -> bool:
        """Whether a service's containers are replaced even if nothing has changed."""
        if self.is_named(service):
            return self.force_recreate or self.renew_anon_volumes
        return self.always_recreate_deps
