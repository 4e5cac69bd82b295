"""Stops and removes containers, each before those that it depends on."""

from collections.abc import Callable, Sequence

from sextant._compose.convergence.hooks import run_hooks
from sextant._compose.convergence.order import dependents, graph_of, in_order
from sextant._compose.engine.client import CONFLICT, NOT_FOUND, ignoring
from sextant._compose.engine.printer import Printer
from sextant._compose.engine.project import Container, Project
from sextant._compose.engine.threads import in_parallel


def dependents_first(project: Project, containers: Sequence[Container], act: Callable[[Container], None]) -> None:
    def act_on_service(service: str) -> None:
        in_parallel(act, [one for one in containers if one.service == service])

    in_order(dependents(graph_of(project, containers)), act_on_service)


def stop_containers(
    project: Project, containers: Sequence[Container], grace_seconds: int | None, printer: Printer | None = None
) -> None:
    dependents_first(project, containers, lambda container: _stop(project, container, grace_seconds, printer))


def remove_containers(
    project: Project,
    containers: Sequence[Container],
    grace_seconds: int | None,
    *,
    runs_hooks: bool = True,
    with_volumes: bool = False,
) -> None:
    """Stop and remove containers. ``with_volumes`` also deletes the anonymous volumes, except those of orphans."""

    def stop_and_remove(container: Container) -> None:
        _stop(project, container, grace_seconds, None, runs_hooks=runs_hooks)
        is_spared = project.is_orphan(container.service) and not container.is_one_off
        remove_container(project, container, with_volumes=with_volumes and not is_spared)

    dependents_first(project, containers, stop_and_remove)


def _stop(
    project: Project,
    container: Container,
    grace_seconds: int | None,
    printer: Printer | None,
    *,
    runs_hooks: bool = True,
) -> None:
    project.output.event("Container", container.name, "Stopping")
    if runs_hooks:
        with ignoring(NOT_FOUND, CONFLICT):  # it does not run
            run_hooks(project, container, "pre_stop", printer)
    with ignoring(NOT_FOUND):
        project.engine.post(f"{container.path}/stop", {"t": grace_seconds})
    project.output.event("Container", container.name, "Stopped")


def remove_container(project: Project, container: Container, *, with_volumes: bool = False) -> None:
    project.output.event("Container", container.name, "Removing")
    with ignoring(NOT_FOUND, CONFLICT):  # that of `run --rm` removes itself
        project.engine.delete(container.path, {"force": True, "v": with_volumes})
    project.output.event("Container", container.name, "Removed")
