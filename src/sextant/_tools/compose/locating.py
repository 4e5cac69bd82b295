"""Finds a project's record through the API server, where the engine's containers do not identify the project."""

from collections.abc import Collection

from sextant._cluster.settings import load_settings
from sextant._systems.containers.docker.access import NoEngineError, wait_for_engine
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.engine.project import Project
from sextant._tools.compose.errors import RefusalError


async def locate(project: Project, session: Session, services: Collection[str], *, creates: bool, wakes: bool) -> bool:
    """Fill in the project and the session, and return whether the project has workloads.

    The cluster is started as by ``Session.find``.
    """
    was_running = session.is_cluster_running()
    await session.find(services, creates=creates, wakes=wakes, runs=creates)
    project.former_folder = session.former_folder = session.record.former_folder if session.record else ""
    if creates and session.definition:
        from sextant._tools.compose.convergence.cluster.records import adopt_if_moved

        await adopt_if_moved(session)
    project.definition, project.choice, project.name = session.definition, session.choice, session.name
    if not (session.definition or session.record):  # Docker Compose makes no record, and keeps underscores
        project.name = session.given_name or session.name
    project.place = session.place if session.record else None
    project.has_engine = session.is_cluster_running() and await _finds_engine(session, is_starting=not was_running)
    if project.former_folder:
        project.output.progress(f"note: this is taken for the project that was in {project.former_folder}")
    return bool(await session.all_services() or await session.one_offs())


async def _finds_engine(session: Session, *, is_starting: bool) -> bool:
    """Whether the node has an engine. One that has containers must answer, or they would be overlooked."""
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
