"""Finds the containers that run a copy of a source folder."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from pathlib import Path, PurePosixPath

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.projects import list_services
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.docker_annotations import FILES_LINGER, KEEP_FILES, annotation, listed_names
from sextant._shared.kube.kinds.projects import HOME_LABEL, PROJECT_LABEL, SOURCES_ANNOTATION, ProjectService, State
from sextant._tools.project.copy_back.container import ContainerFiles
from sextant._tools.project.copy_back.pods import execute
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import SYNC_ANNOTATION
from sextant._tools.project.records import read_record, run_lock
from sextant._tools.project.sources.languages import generate_dockerfile
from sextant._tools.project.sources.languages.template import APP, APP_LINK
from sextant._tools.project.sources.project import BuildKind, Source, find_sources


@dataclass(frozen=True, slots=True)
class Writer:
    """A container that runs, or has run, a copy of a source folder."""

    name: str
    """That of its service, or of its pod if that has ended."""
    pod: JSONObject
    container: JSONObject
    is_running: bool = False
    service: ProjectService | None = None

    @property
    def key(self) -> tuple[str, str]:
        return meta.uid(self.pod), self.container["name"]

    @property
    def token(self) -> str:
        return annotation(self.pod, SYNC_ANNOTATION + self.container["name"])

    @property
    def source(self) -> str:
        return self.token.partition(" ")[0]

    @property
    def mark(self) -> str:
        """The annotation with the container's ``Sources`` as JSON, or ""."""
        return annotation(self.pod, SOURCES_ANNOTATION + self.container["name"])

    @property
    def is_copied(self) -> bool:
        """Whether its files go to the folder: it is marked, and they can be read after it has stopped."""
        return bool(self.mark) and self.keeps_files

    @property
    def keeps_files(self) -> bool:
        """Whether its files can be read after it has stopped."""
        return self.container["name"] in listed_names(self.pod, KEEP_FILES)

    @property
    def leaves_files(self) -> bool:
        """Whether its files can be read after its pod is deleted."""
        return self.keeps_files and bool(annotation(self.pod, FILES_LINGER))

    @property
    def is_read_only(self) -> bool:
        return bool((self.container.get("securityContext") or {}).get("readOnlyRootFilesystem"))

    @property
    def created(self) -> str:
        """When its pod was created, as a timestamp that sorts by time."""
        return str(self.pod["metadata"].get("creationTimestamp", ""))

    def has_role_of(self, other: Writer) -> bool:
        """Whether both writers are the same container of the same source, possibly in different pods."""
        return (self.source, self.container["name"]) == (other.source, other.container["name"])

    def mounts(self) -> list[PurePosixPath]:
        paths = [PurePosixPath("/", mount["mountPath"]) for mount in self.container.get("volumeMounts") or ()]
        return paths + [APP / path.relative_to(APP_LINK) for path in paths if path.is_relative_to(APP_LINK)]

    def files(self, client: RestClient, path: str = "/") -> ContainerFiles:
        return ContainerFiles(partial(execute, client, self.pod, self.container["name"]), path)


async def services_everywhere(client: RestClient, project: str, home: str) -> list[ProjectService]:
    """Return the services of the project in the namespace ``home``, also those that its manifests put elsewhere."""
    return await list_services(client, project, home) + await services_elsewhere(client, project, home)


async def services_elsewhere(client: RestClient, project: str, home: str) -> list[ProjectService]:
    services = []
    with suppress_status(HTTPStatus.FORBIDDEN):  # deploying takes no rights to other namespaces
        pods = await client.list(PODS, "", selection=Selection(labels=f"{PROJECT_LABEL}={project}"))
        for namespace in sorted(set(map(meta.namespace, pods["items"] or ())) - {home}):
            others = await list_services(client, project, namespace)
            services += [one for one in others if meta.labels(one.workload).get(HOME_LABEL) == home]
    return services


def writers_of(service: ProjectService) -> Iterator[Writer]:
    """Yield the containers that have started and whose files go to the folder."""
    for pod in (replica.pod for replica in service.replicas if replica.state is not State.REMOVING):
        status = pod.get("status") or {}
        runs = {one["name"]: one for one in status.get("containerStatuses") or () if one.get("containerID")}
        if status.get("phase") != "Failed":
            for container in pod["spec"]["containers"]:
                if run := runs.get(container["name"]):
                    writer = Writer(service.name, pod, container, "running" in run["state"], service)
                    if writer.is_copied:
                        yield writer


def ended_writers_of(pod: JSONObject) -> list[Writer]:
    writers = (Writer(meta.name(pod), pod, container) for container in pod["spec"]["containers"])
    return [writer for writer in writers if writer.is_copied and not writer.is_read_only]


async def deployed_folder(client: RestClient, project: str, namespace: str, build_cache: Path | None) -> Path | None:
    """Return a project's folder. A cluster could name any, so a file of this machine must confirm it."""
    record = await read_record(client, project, namespace)
    if not (record and build_cache and os.access(record.folder, os.F_OK)):
        return None
    is_deployed = os.access(run_lock(build_cache, record.name, record.folder), os.W_OK)
    return Path(record.folder) if is_deployed else None


def copied_folders(folder: Path, project: str) -> dict[str, str]:
    """Return the relative folder of each source whose image runs a copy of it, by the source's name."""
    sources = filter(_runs_as_copy, find_sources(folder, project))
    return {source.name: str(source.directory.relative_to(folder)) for source in sources}


def _runs_as_copy(source: Source) -> bool:
    if source.kind is not BuildKind.GENERATED:
        return source.kind is BuildKind.PYTHON
    try:
        generated = generate_dockerfile(source.directory, source.target)
    except DevError:  # an edit has broken it since, and its container may still have data
        return True
    return bool(generated and generated.rebuilt_for)
