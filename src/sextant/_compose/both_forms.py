"""Finds and mends a project that has containers and Kubernetes workloads at once.

No command of Sextant leaves a project so. A restored snapshot, an earlier release or Docker's Compose can. The
workloads are then the project: the next ``up`` sets the containers aside, as ``dev`` does.
"""

from sextant._compose.engine.client import NOT_FOUND, EngineError
from sextant._compose.engine.project import Project


def workloads_beside_containers(project: Project) -> list[str]:
    """Return the names of the workloads of a project that the engine is about to get a command for."""
    if project.place is None:
        return []
    name, namespace = project.place
    try:
        return list(project.engine.get("/sextant/workloads", {"project": name, "namespace": namespace}))
    except EngineError as error:
        if error.status == NOT_FOUND:  # the node runs 0.4.0 until the next upgrade
            return _ask_api_server(project)
        project.output.warn(f"whether this project also has Kubernetes workloads is not known: {error}")
        return []


def _ask_api_server(project: Project) -> list[str]:
    from sextant._compose.cluster.session import Session
    from sextant._compose.convergence.cluster.sessions import in_session

    async def list_workloads(session: Session) -> list[str]:
        return [f"{one.workload['kind'].lower()}/{one.name}" for one in await session.all_services()]

    return in_session(list_workloads)(project)


def set_containers_aside(project: Project) -> None:
    import asyncio

    from sextant._compose.convergence.handover import hand_over

    assert project.place is not None, "it has workloads"
    asyncio.run(hand_over(project.layout, project.place, keeps_files=True))
