"""Tells the runtime which copy of a Compose service a container is. See ``runtime.pods._single_owner``."""

from pathlib import PurePosixPath

import msgspec

from sextant._docker.container import Container
from sextant.api._project_names import resource_name
from sextant.runtime.pods._single_owner import SERVICE_COPY, ServiceCopy
from sextant.runtime.pods.state import Container as Task

_PREFIX = "com.docker.compose."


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
