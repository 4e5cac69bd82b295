"""The steps of ``steps.stopping``, for containers that ``up`` or a hand-over has picked out of their services."""

from collections.abc import Callable, Sequence

from sextant._tools.compose.engine.lifecycle import ContainerLifecycle, services_of
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.steps import stopping
from sextant._tools.compose.threads import in_parallel


def dependents_first(project: Project, containers: Sequence[Container], act: Callable[[Container], None]) -> None:
    stopping.dependents_first(project, services_of(containers), lambda service: in_parallel(act, service.containers))


def stop_containers(project: Project, containers: Sequence[Container], grace_seconds: int | None) -> None:
    stopping.stop_services(ContainerLifecycle(project), services_of(containers), grace_seconds)


def remove_containers(
    project: Project, containers: Sequence[Container], grace_seconds: int | None, *, runs_hooks: bool = True
) -> None:
    lifecycle = ContainerLifecycle(project, runs_pre_stop=runs_hooks)
    stopping.stop_and_remove(lifecycle, services_of(containers), grace_seconds)


def remove_container(project: Project, container: Container) -> None:
    (service,) = services_of([container])
    stopping.remove(ContainerLifecycle(project), service)
