"""``rm``."""

from functools import partial
from types import SimpleNamespace

from sextant._compose.convergence.cluster.services import withdraw
from sextant._compose.convergence.questions import confirm
from sextant._compose.convergence.removal import release_anonymous_volumes
from sextant._compose.convergence.stopping import remove_container, stop_containers
from sextant._compose.engine.project import Container, Project
from sextant._compose.engine.threads import in_parallel
from sextant._compose.output import show


def rm(project: Project, flags: SimpleNamespace) -> None:
    def chosen() -> list[Container]:
        return [one for one in project.containers(all=True) if project.is_chosen(one.service, flags.services)]

    if flags.stop:
        stop_containers(project, chosen(), None)
    if not (stopped := [one for one in chosen() if not one.is_active]):
        show("No stopped containers", err=True)
        return
    question = f"Going to remove {', '.join(one.name for one in stopped)}"
    if flags.force:
        show(question)
    if flags.force or confirm(question):
        in_parallel(partial(remove_container, project, with_volumes=flags.volumes), stopped)
        if project.place:
            withdraw(project)
        release_anonymous_volumes(project, stopped, deletes=flags.volumes)
