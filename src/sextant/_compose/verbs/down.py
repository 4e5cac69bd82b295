"""``down``. A volume is removed only if that is asked for, the project has made it, and nothing uses it."""

from types import SimpleNamespace

from sextant._compose.convergence.networks import remove_networks
from sextant._compose.convergence.removal import (
    release_anonymous_volumes,
    remove_dataless_volumes,
    remove_failed_hooks,
    remove_volumes_of_docker_compose,
    takes_orphans,
)
from sextant._compose.convergence.stopping import remove_containers
from sextant._compose.engine.project import Container, Project
from sextant._compose.engine.threads import Background
from sextant._compose.errors import RefusalError
from sextant._compose.moves import forget_volumes


def down(project: Project, flags: SimpleNamespace) -> None:
    if flags.rmi and not project.definition:
        raise RefusalError("--rmi needs a Compose file")
    containers = project.containers(all=True, one_offs=True)
    removed = [one for one in containers if _is_removed(project, one, flags)]
    if project.place:
        removing = Background(lambda: _remove_from_engine(project, removed, flags))
        from sextant._compose.convergence.cluster.services import withdraw  # loaded while the containers stop

        removing.result()
        withdraw(project)
        orphans = [one for one in removed if project.is_orphan(one.service)]  # -v spares their volumes, as in Compose
        release_anonymous_volumes(project, [one for one in removed if one not in orphans], deletes=flags.volumes)
        if flags.volumes:
            forget_volumes(project, list(flags.services))
        else:
            release_anonymous_volumes(project, orphans, deletes=False)
    else:
        _remove_from_engine(project, removed, flags)
    if flags.volumes:
        remove_volumes_of_docker_compose(project, flags.services)
    left = dict.fromkeys(one.name if one.is_one_off else one.service for one in containers if one not in removed)
    if left and not flags.services:
        project.output.warn(f"{', '.join(left)} not removed: that takes --remove-orphans, or a service's --profile")
    if flags.volumes or flags.rmi or not containers:
        from sextant._compose.convergence.cluster.remains import remove_remains

        remove_remains(project, flags, removed, of_workloads=not containers)


def _is_removed(project: Project, container: Container, flags: SimpleNamespace) -> bool:
    with_orphans = takes_orphans(project, flags)
    service = container.service
    is_chosen = project.is_chosen(service, flags.services) or (with_orphans and project.is_orphan(service))
    if container.is_one_off:
        return (is_chosen or not flags.services) and (with_orphans or not container.is_active)
    return is_chosen


def _remove_from_engine(project: Project, containers: list[Container], flags: SimpleNamespace) -> None:
    remove_failed_hooks(project, {one.service for one in containers})
    remove_containers(project, containers, flags.timeout, with_volumes=flags.volumes)
    remove_networks(project)
    remove_dataless_volumes(project, with_tmpfs=flags.volumes)
