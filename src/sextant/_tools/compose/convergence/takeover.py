"""Removes a project's workloads when ``up`` is about to run it as containers. ``handover`` goes the other way.

The workloads run until the approvals, pulls and builds have succeeded. Their claims stay, also the anonymous ones, and
the containers mount those. Files outside them are set aside, and no workload is removed until all of those are safe.
A service keeps its host name and its ports, and one that ran goes on running, even if the command does not name it.
"""

import contextlib
from collections.abc import Collection

from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.kube.kinds.docker_annotations import KEEP_FILES, listed_names
from sextant._tools.compose.cluster.blocking import BlockingSession
from sextant._tools.compose.cluster.session import Container, Session, containers_of
from sextant._tools.compose.convergence.cluster.sessions import attach, in_session
from sextant._tools.compose.convergence.set_aside import set_aside_of_pod
from sextant._tools.compose.definition import load_definition
from sextant._tools.compose.engine.client import NOT_FOUND, EngineError
from sextant._tools.compose.engine.project import Project
from sextant._tools.compose.errors import NO_FILE, RefusalError
from sextant._tools.compose.workloads.backend import WorkloadBackend
from sextant._tools.compose.workloads.removing import remember_ports, remember_services


class Takeover:
    """The end of one project's workloads. ``services`` are those that the command names."""

    def __init__(self, project: Project, services: Collection[str]) -> None:
        assert project.definition is not None, "only a project with Compose files gets containers"
        self._project = project
        running = in_session(_running_services)(project)
        self.running = list(filter(project.definition.has, running))
        """The services that run as workloads, and that the Compose files have."""
        self._activate_profiles(services)
        in_session(remember_services)(project)
        in_session(remember_ports)(project)

    def remove_workloads(self) -> None:
        project = self._project
        project.output.progress("note: containers replace this project's Kubernetes workloads, and get their volumes")
        with contextlib.closing(BlockingSession(Session(project.settings))) as cluster:
            cluster.call(attach(cluster.session, project))
            WorkloadBackend(cluster).make_way_for_containers(self._keep_files)

    def _keep_files(self, container: Container) -> None:
        """Set aside what a stopped container has written outside its volumes, if that would outlast its restart."""
        project = self._project
        replica = container.replica
        if not (container.id and replica.container in listed_names(replica.pod, KEEP_FILES)):
            return
        subject = f"the files that {container.name} wrote outside volumes"
        try:
            if archive := set_aside_of_pod(project, container.service, container.id):
                project.output.warn(f"{subject} are now in {archive}")
        except (OSError, EngineError) as error:
            if isinstance(error, EngineError) and error.status == NOT_FOUND and self._is_local(container):
                return  # the node has deleted it, with its files
            raise RefusalError(
                f"{subject} cannot be set aside: {error}\nthe workloads are stopped and kept: "
                "'compose restart' starts them, 'compose cp' copies files out, and 'compose down' gives their files up"
            ) from error

    def _is_local(self, container: Container) -> bool:
        settings = load_settings(self._project.layout) or ClusterSettings()
        return bool(container.replica.pod["spec"].get("nodeName") == settings.effective_node_name)

    def _activate_profiles(self, named: Collection[str]) -> None:
        """Read the Compose files again if a running service has a profile that the command line does not activate."""
        project = self._project
        assert project.definition is not None
        inactive = [name for name in self.running if name not in project.definition.services]
        if inactive:
            project.definition = load_definition(project.choice, [*named, *inactive])
        if not project.definition:
            raise RefusalError(NO_FILE)
        if self.running:
            project.definition.require_complete(self.running)


async def _running_services(session: Session) -> list[str]:
    containers = containers_of(await session.all_services())
    return sorted({one.service for one in containers if one.is_active})
