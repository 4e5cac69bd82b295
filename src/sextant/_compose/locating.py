"""Finds a project's record and its form through the API server, where the engine's containers do not tell them."""

from collections.abc import Collection

from sextant._compose.cluster.blocking import BlockingSession
from sextant._compose.cluster.session import Session
from sextant._compose.engine.project import Project
from sextant._compose.errors import NO_FILE, RefusalError
from sextant._docker.access import NoEngineError, wait_for_engine
from sextant.cluster.settings import load_settings


def locate(
    project: Project, cluster: BlockingSession, services: Collection[str], *, creates: bool, wakes: bool
) -> bool:
    """Fill in the project and the session, and start the cluster as ``Session.open`` does.

    Return whether the project has containers, or is about to get some from a command that ``creates``.
    """
    has_engine, has_workloads = cluster.call(_look_up(project, cluster.session, services, creates=creates, wakes=wakes))
    if project.former_folder:
        project.output.progress(f"note: this is taken for the project that was in {project.former_folder}")
    return has_engine and _belongs_on_engine(project, cluster, services, creates=creates, has_workloads=has_workloads)


async def _look_up(
    project: Project, session: Session, services: Collection[str], *, creates: bool, wakes: bool
) -> tuple[bool, bool]:
    """Return whether the node has an engine, and whether the project has workloads."""
    was_running = session.is_cluster_running()
    await session.find(services, creates=creates, wakes=wakes, runs=creates)
    project.former_folder = session.former_folder = session.record.former_folder if session.record else ""
    if creates and session.definition:  # its form depends on what it had before
        from sextant._compose.convergence.cluster.records import adopt_if_moved

        await adopt_if_moved(session)
    project.definition, project.choice, project.name = session.definition, session.choice, session.name
    if not (session.definition or session.record):  # Docker Compose makes no record, and keeps underscores
        project.name = session.given_name or session.name
    project.place = session.place if session.record else None
    has_workloads = bool(await session.all_services() or await session.one_offs())
    has_engine = session.is_cluster_running() and await _finds_engine(session, is_starting=not was_running)
    return has_engine, has_workloads


async def _finds_engine(session: Session, *, is_starting: bool) -> bool:
    """Whether the node has an engine. One that has containers must answer, or workloads would share their volumes."""
    layout = session.layout
    if (settings := load_settings(layout)) and not settings.has_docker_engine:
        return False
    has_containers = any((layout.runtime / "docker/containers").glob("*"))
    if not (is_starting or has_containers or layout.docker_socket.exists()):
        return False
    try:
        await wait_for_engine(layout.docker_socket)
    except NoEngineError as error:
        if has_containers:
            raise RefusalError(f"{error}\n'sextant status' says what is wrong with the node") from error
        return False
    return True


def _belongs_on_engine(
    project: Project, cluster: BlockingSession, services: Collection[str], *, creates: bool, has_workloads: bool
) -> bool:
    if known := sorted({one.service for one in project.containers(all=True, one_offs=True)}):
        if not project.definition and creates:
            raise RefusalError(NO_FILE)
        if not project.definition and (unknown := [name for name in services if name not in known]):
            raise RefusalError(f"no such service: {unknown[0]}\nthe project {project.name} has: {', '.join(known)}")
        return True
    if not project.definition:
        return not (creates or has_workloads) and bool(project.networks() or project.volumes())
    if not creates:
        return not has_workloads
    from sextant._compose.form import uses_workloads

    return not cluster.call(uses_workloads(cluster.session, has_workloads=has_workloads))
