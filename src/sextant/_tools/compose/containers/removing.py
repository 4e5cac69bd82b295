"""What follows the removal of containers by ``rm`` and ``down``."""

import contextlib
from collections.abc import Iterator, Sequence

from sextant._tools.compose import running_marks
from sextant._tools.compose.backend import AnonymousVolumes
from sextant._tools.compose.convergence.networks import remove_networks
from sextant._tools.compose.convergence.removal import (
    release_anonymous_volumes,
    remove_dataless_volumes,
    remove_failed_hooks,
    remove_volumes_of_docker_compose,
)
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.moves import forget_volumes
from sextant._tools.compose.requests import TakeDown
from sextant._tools.compose.threads import Background


@contextlib.contextmanager
def removing(project: Project, containers: Sequence[Container], volumes: AnonymousVolumes) -> Iterator[None]:
    yield
    if project.place:
        _withdraw_services(project)
    if volumes is not AnonymousVolumes.KEEP:
        release_anonymous_volumes(project, containers, deletes=volumes is AnonymousVolumes.DELETE)


@contextlib.contextmanager
def taking_down(project: Project, removed: Sequence[Container], request: TakeDown) -> Iterator[None]:
    had_containers = bool(removed or project.containers(all=True, one_offs=True))
    if project.place:
        Background(_load_api_client)
        running_marks.remove(project.layout, project.place, request.services)
    remove_failed_hooks(project, {one.service for one in removed})
    yield
    remove_networks(project)
    remove_dataless_volumes(project, with_tmpfs=request.deletes_volumes)
    if project.place:
        _withdraw_services(project)
        _release_volumes(project, removed, request)
    if request.deletes_volumes:
        remove_volumes_of_docker_compose(project, request.services)
    if request.deletes_volumes or request.images or not had_containers:
        from sextant._tools.compose.convergence.cluster.remains import remove_remains

        remove_remains(project, request, removed, of_workloads=not had_containers)


def _load_api_client() -> None:
    """Import what ``_withdraw_services`` needs while the containers stop."""
    import sextant._tools.compose.convergence.cluster.services  # noqa: F401


def _withdraw_services(project: Project) -> None:
    from sextant._tools.compose.convergence.cluster.services import withdraw

    withdraw(project)


def _release_volumes(project: Project, removed: Sequence[Container], request: TakeDown) -> None:
    """Release or delete the anonymous volumes. As in Compose, ``-v`` spares those of orphans."""
    orphans = [one for one in removed if project.is_orphan(one.service)]
    release_anonymous_volumes(project, [one for one in removed if one not in orphans], deletes=request.deletes_volumes)
    if request.deletes_volumes:
        forget_volumes(project, list(request.services))
    else:
        release_anonymous_volumes(project, orphans, deletes=False)
