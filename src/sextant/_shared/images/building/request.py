"""What the builders of Dockerfiles share: a build's inputs, its failure, and the way to BuildKit."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.network import NO_GRANTS, NetworkGrants
from sextant._shared.images.building.run_settings import context_id
from sextant._shared.images.building.secrets import BuildSecrets
from sextant._shared.images.building.steps import BuildError

IGNORE_FILE = "Dockerfile.dockerignore"


@dataclass(frozen=True, slots=True)
class Request:
    """The arguments of ``build_dockerfile``, and a private folder for the build's files."""

    dockerfile: Dockerfile
    context: Path
    work: Path
    secrets: BuildSecrets
    roots: Sequence[Path]
    with_logins: bool
    network: NetworkGrants = NO_GRANTS

    @property
    def ignore_file(self) -> Path:
        """The rules for the context, if it has any. Builders look for them beside the Dockerfile in ``work``."""
        return self.work / IGNORE_FILE

    @property
    def cache_namespace(self) -> str:
        """The prefix of all cache mounts: that of the project, or else of the context. No other build can name them."""
        return context_id(self.roots[0] if self.roots else self.context)

    @property
    def is_below_a_root(self) -> bool:
        """Whether a container of the project could replace the context itself with a link."""
        return any(root in self.context.parents for root in self.roots)


class BuildKit(NamedTuple):
    """The engine's BuildKit: the program ``buildctl``, and the address that it is given."""

    client: str
    address: str
    has_machines_network: bool
    """Whether the node's network is the machine's, as it is with root."""
    gateway: str = ""
    """The address that ``host-gateway`` stands for."""


class StepError(BuildError):
    """A build has failed, and ``output`` has the last lines of the step that is to blame."""

    def __init__(self, message: str, output: Sequence[str]) -> None:
        super().__init__(message)
        self.output = output
