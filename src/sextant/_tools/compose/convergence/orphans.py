"""The containers that ``up`` finds beside those of the Compose files."""

from sextant._tools.compose.backend import AnonymousVolumes
from sextant._tools.compose.convergence.backend import EngineBackend
from sextant._tools.compose.steps.selecting import one_off_services
from sextant._tools.compose.steps.stopping import stop_and_remove, takes_orphans


def handle_orphans(backend: EngineBackend, grace_seconds: int | None, *, has_flag: bool) -> None:
    """Remove, or warn of, the services that the files do not have, and the one-offs that have ended."""
    project = backend.project
    orphans = [service for service in backend.services() if project.is_orphan(service.name)]
    orphans += [service for service in one_off_services(backend) if service.containers[0].state == "exited"]
    if not orphans:
        return
    if takes_orphans(project, has_flag=has_flag):
        with backend.removing(orphans, AnonymousVolumes.KEEP):
            stop_and_remove(backend, orphans, grace_seconds)
    elif not project.is_set("COMPOSE_IGNORE_ORPHANS"):
        names = " ".join(container.name for service in orphans for container in service.containers)
        project.output.warn(
            f"Found orphan containers ([{names}]) for this project. If you removed or renamed this service in your "
            "compose file, you can run this command with the --remove-orphans flag to clean it up."
        )
