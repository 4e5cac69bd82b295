"""Removes a project's workloads when a command is about to run it as containers. ``handover`` goes the other way.

The workloads run until the checks, approvals, pulls and builds have succeeded. Their claims stay, also the anonymous
ones, and the containers mount those. Files outside them are set aside, and no workload is removed until all of those
are safe. What gets no successor is deleted only with the user's consent.
A service keeps its host name and its ports, and one that ran goes on running, even if the command does not name it.
"""

import contextlib

from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._shared.foundation import consent
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.docker_annotations import KEEP_FILES, listed_names
from sextant._tools.compose import running_marks
from sextant._tools.compose.cluster.blocking import BlockingSession
from sextant._tools.compose.cluster.session import Container, Session, containers_of
from sextant._tools.compose.convergence.cluster.orphaned import find_orphans
from sextant._tools.compose.convergence.cluster.sessions import attach, in_session
from sextant._tools.compose.convergence.cluster.storage import storage_obstacle
from sextant._tools.compose.convergence.set_aside import can_set_aside_of_pods, set_aside_of_pod
from sextant._tools.compose.definition import is_true
from sextant._tools.compose.engine.client import EngineError
from sextant._tools.compose.engine.project import Project
from sextant._tools.compose.errors import NoContainersError, RefusalError
from sextant._tools.compose.steps.stopping import takes_orphans
from sextant._tools.compose.workloads.backend import WorkloadBackend
from sextant._tools.compose.workloads.removing import remember_ports, remember_services
from sextant._tools.project.workloads.volumes import holds_dependencies, unclaimed_anonymous_paths

_WORKLOADS_VARIABLE = "SEXTANT_COMPOSE_KUBERNETES"


class Takeover:
    """The end of one project's workloads. ``prepare`` comes first, and stops nothing."""

    def __init__(self, project: Project) -> None:
        self._project = project
        self._replicas = containers_of(in_session(Session.all_services)(project))
        self.running = {one.service for one in self._replicas if one.is_active}
        """The services that run as workloads."""

    def prepare(self, *, removes_orphans: bool) -> None:
        """Raise if the takeover is bound to fail, or is not wanted. Then store what the containers inherit."""
        project = self._project
        self._refuse_if_workloads_are_asked_for()
        if obstacle := in_session(storage_obstacle)(project):
            raise NoContainersError(obstacle)
        self._require_reachable_files()
        if not removes_orphans:
            self._ask_about_orphans()
        in_session(remember_services)(project)
        in_session(remember_ports)(project)

    def remove_workloads(self, grace_seconds: int | None) -> None:
        project = self._project
        assert project.place is not None, "it has been deployed"
        project.output.progress("note: containers replace this project's Kubernetes workloads, and get their volumes")
        running_marks.add(project.layout, project.place, [key for key in self.running if not project.is_orphan(key)])
        with contextlib.closing(BlockingSession(Session(project.settings))) as cluster:
            cluster.call(attach(cluster.session, project))
            WorkloadBackend(cluster).make_way_for_containers(self._keep_files, grace_seconds)

    def _refuse_if_workloads_are_asked_for(self) -> None:
        """Spare the workloads of a project whose settings say that it needs them, as for a service account's token."""
        project = self._project
        assert project.definition is not None, "only a project with Compose files gets containers"
        extension = project.definition.model.document.get("x-sextant")
        is_in_file = isinstance(extension, dict) and is_true(str(extension.get("kubernetes")))
        if is_in_file or project.is_set(_WORKLOADS_VARIABLE):
            setting = "x-sextant.kubernetes" if is_in_file else _WORKLOADS_VARIABLE
            raise RefusalError(
                f"{setting} asks for Kubernetes workloads, and this command would replace them with containers\n"
                "Run 'sextant dev --once' to keep them, or remove the setting"
            )

    def _require_reachable_files(self) -> None:
        holders = list(filter(_keeps_files, self._replicas))
        if elsewhere := [one for one in holders if not self._is_local(one)]:
            container = elsewhere[0]
            pod = container.replica.pod
            raise RefusalError(
                f"the files that {container.name} wrote outside volumes cannot be set aside, "
                f"as it is on the node {pod['spec']['nodeName']}\n"
                f"Copy what you need with 'sextant cp {meta.key_of(pod)}:PATH FOLDER', "
                f"and give up the rest with 'sextant compose down {container.service}'"
            )
        if holders and not can_set_aside_of_pods(self._project):
            raise RefusalError(
                "the cluster runs an earlier release, which cannot set aside the files that this project's workloads "
                "wrote outside volumes: run 'sextant upgrade' first"
            )

    def _ask_about_orphans(self) -> None:
        """Get consent to delete what has no successor. Docker's variable gives it for containers alone."""
        found = find_orphans(self._project)
        containers = [] if takes_orphans(self._project, has_flag=False) else found.containers
        if not (orphans := ", ".join([*containers, *found.objects])):
            return
        problem = f"containers would replace this project's workloads, and nothing would replace these: {orphans}"
        if not (consent.can_ask() and consent.ask(f"{problem}. Delete them?", subject="to delete them")):
            raise RefusalError(
                f"{problem}\nNothing is changed. "
                "'sextant compose up --remove-orphans' deletes them, and 'sextant dev' keeps them"
            )

    def _keep_files(self, container: Container) -> None:
        """Set aside what a stopped container has written outside claims, if that would outlast its restart."""
        if not _keeps_files(container):
            return
        project = self._project
        volumes = self._unclaimed_volumes(container)
        subject = f"the files that {container.name} wrote outside volumes"
        if volumes:
            subject += f", and its anonymous volumes at {', '.join(volumes)}, which no container gets,"
        try:
            if archive := set_aside_of_pod(project, container.service, container.id, volumes):
                project.output.warn(f"{subject} are now in {archive}")
        except (OSError, EngineError) as error:
            if isinstance(error, EngineError) and error.is_about_missing_container and self._is_local(container):
                return  # the node has deleted it, with its files
            raise RefusalError(
                f"{subject} cannot be set aside: {error}\nthe workloads are stopped and kept: mend that and repeat "
                f"the command. 'compose start' starts them, and 'compose down {container.service}' gives the files up"
            ) from error

    def _unclaimed_volumes(self, container: Container) -> list[str]:
        """Return the paths of a replica's own anonymous volumes, except for the dependencies that a build provides."""
        definition = self._project.definition
        assert definition is not None, "only a project with Compose files gets containers"
        is_built = container.service in definition.services and bool(definition.builder_of(container.service))
        paths = unclaimed_anonymous_paths(container.replica.pod)
        return [path for path in paths if not (is_built and holds_dependencies(path))]

    def _is_local(self, container: Container) -> bool:
        settings = load_settings(self._project.layout) or ClusterSettings()
        return bool(container.replica.pod["spec"].get("nodeName") == settings.effective_node_name)


def _keeps_files(container: Container) -> bool:
    """Whether a container has run, and what it writes outlasts its restart."""
    return bool(container.id) and container.replica.container in listed_names(container.replica.pod, KEEP_FILES)
