"""The options of ``sextant dev``."""

import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from sextant._tools.project.builds.building import BuildOptions
from sextant._tools.project.builds.contents import Contents, ManifestChoice, find_contents
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.trust.approval import Trust


@dataclass(frozen=True, slots=True)
class DevOptions:
    """The options of ``sextant dev``."""

    directory: Path
    name: str
    manifests: Sequence[Path] = ()
    build: BuildOptions = field(default_factory=BuildOptions)
    local_port: int | None = None
    container_port: int | None = None
    timeout_seconds: float = 180.0
    may_sync: bool = True
    may_install: bool = True
    trust: Trust = field(default_factory=Trust)
    is_named: bool = False
    """Whether the user gave the ``name``, which then identifies the project whatever its folder is."""
    profiles: Sequence[str] = ()
    may_instrument: bool = False
    may_relay: bool = False
    """Whether programs that may need relays get the supervisor although nothing is synced."""
    choice: ManifestChoice | None = None
    """Whether manifests are deployed, if that is settled: by ``--no-manifests``, or when the run began."""
    command: str = "sextant dev"
    """The command line that runs the project, for messages."""
    for_containers: bool = False
    """Whether ``compose`` is placing or building the project, which then gets containers and no workloads."""
    any_port: bool = False
    """Whether a free port will do for one that a Compose file publishes."""

    def contents(self, *, is_local: bool = True) -> Contents:
        """Search the project's folder."""
        return find_contents(
            self.directory,
            self.name,
            self.manifests,
            self.boundary,
            self.profiles,
            is_local=is_local,
            choice=self.choice,
        )

    def alternative(self, contents: Contents) -> str:
        """Return a hint for the end of an error: which files were chosen by default, and how to run the others."""
        if contents.manifest_places and not self.manifests and (contents.candidates or contents.compose.env_files):
            return f"{contents.alternative}; to run the project without them: {self.command} --no-manifests"
        return contents.alternative

    @property
    def boundary(self) -> Boundary:
        """The project's folder, the allowed paths, and the manifests that the user has named outside it."""
        named = (path for path in self.manifests if not Path(os.path.normpath(path)).is_relative_to(self.directory))
        return Boundary.of(self.directory, (*self.trust.allowed_paths, *named))
