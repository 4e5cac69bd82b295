"""A container as one copy of a Compose service, beside those of other owners. See ``runtime.pods.single_owner``."""

from pathlib import PurePosixPath

import msgspec

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL
from sextant._shared.kube.kinds.docker_restarts import is_stopped
from sextant._shared.kube.kinds.project_names import ONE_OFF_LABEL, PROJECT_LABEL, resource_name
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.runtime.pods.single_owner import SERVICE_COPY, SERVICE_LABEL, ServiceCopy
from sextant._systems.containers.runtime.pods.state import Container as Task

_PREFIX = "com.docker.compose."


class SupersededError(DockerError):
    """Another owner runs the container's service, so its restart policy has nothing to do."""


async def require_no_workload(daemon: Daemon, container: Container) -> None:
    """Raise ``SupersededError`` if a workload is meant to run the service of a project's container.

    The runtime cannot tell that after a reboot, when both are about to start.
    """
    if container.extension is None or (copy := service_copy(container)) is None:
        return
    own = f"{PROJECT_LABEL}={container.extension.project},{SERVICE_LABEL}={copy.service}"
    selection = Selection(labels=f"{own},!{CONTAINER_LABEL},!{ONE_OFF_LABEL}")
    for pod in (await daemon.client.list(PODS, container.namespace, selection=selection))["items"] or ():
        has_ended = (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")
        if not (has_ended or is_stopped(pod) or meta.deletion_timestamp(pod)):
            raise SupersededError(f"service {copy.service} runs as a workload, in the pod {meta.name(pod)}")


def describe_task(container: Container, task: Task) -> None:
    task.config[SERVICE_COPY] = msgspec.json.decode(msgspec.json.encode(service_copy(container)))


def service_copy(container: Container) -> ServiceCopy | None:
    """Return None unless either Compose has made the container as a replica. Built images carry some of the labels."""
    labels = {key.removeprefix(_PREFIX): value for key, value in container.labels.items() if key.startswith(_PREFIX)}
    if labels.get("oneoff") != "False" or not labels.keys() >= {"project", "service"}:
        return None
    names = {resource_name(labels["project"])}
    if project := container.extension:
        names.add(project.project)
        home, maker = f"{project.namespace}/{project.project}", "sextant compose"
    else:
        home, maker = "", "Docker's Compose"
    number = labels.get("container-number", "")
    is_number = number.isascii() and number.isdecimal() and len(number) < 10
    return ServiceCopy(
        service=resource_name(labels["service"]),
        project_names=frozenset(names),
        folder_name=resource_name(PurePosixPath(labels.get("project.working_dir", "")).name),
        home=home,
        number=max(1, int(number)) if is_number else 1,
        description=f"the container {container.name}, which {maker} has made",
        remedy=f"'docker stop {container.name}', or 'sextant compose -p {labels['project']} stop'",
    )
