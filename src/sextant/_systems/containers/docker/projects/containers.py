"""What a view shows of a project's pods, or of its containers in the engine. No I/O.

Variables, commands, mounts and the output of health checks may hold secrets. ``ShownContainer`` has no field for them.
"""

import hashlib
import logging
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.docker_annotations import DOCKER_VIEW, annotation
from sextant._shared.kube.kinds.projects import ProjectService, Replica, services_of
from sextant._systems.containers.docker.container import Container, State
from sextant._systems.containers.docker.containers.views import describe_state, status_text
from sextant._systems.containers.docker.times import SECOND, format_time

logger = logging.getLogger("sextant.docker")
_HIDDEN_LABELS = ("com.docker.compose.config-hash",)  # guesses at a password could be checked against it


class _Description(msgspec.Struct):
    """The annotation ``DOCKER_VIEW``."""

    labels: dict[str, str] = {}
    networks: list[str] = []
    ports: list[Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{1,5}/[a-z]+\Z")]] = []


@dataclass(frozen=True, slots=True, kw_only=True)
class ShownContainer:
    """All that a view knows of a container. ``networks`` has its address in each, or ""."""

    id: str
    name: str
    image: str
    created_at: int
    labels: dict[str, str]
    networks: dict[str, str]
    ports: list[str]
    state: State

    def summary(self, now: int) -> JSONObject:
        ports = (port.split("/") for port in self.ports)
        return self._common_fields() | {
            "Names": [f"/{self.name}"],
            "Command": "",
            "Created": self.created_at // SECOND,
            "Labels": self.labels,
            "Ports": [{"PrivatePort": int(number), "Type": protocol} for number, protocol in ports],
            "State": self.state.status,
            "Status": status_text(self.state, now),
            "NetworkSettings": {"Networks": self._endpoints()},
        }

    def details(self) -> JSONObject:
        exposed: JSONObject = {port: {} for port in self.ports}
        return self._common_fields() | {
            "Name": f"/{self.name}",
            "Created": format_time(self.created_at),
            "State": describe_state(self.state, pid=0),
            "Config": {"Image": self.image, "Labels": self.labels, "ExposedPorts": exposed, "Env": None},
            "NetworkSettings": {"Networks": self._endpoints(), "Ports": dict.fromkeys(self.ports)},
        }

    def _common_fields(self) -> JSONObject:
        mode = next(iter(self.networks), "none")
        return {"Id": self.id, "Image": self.image, "HostConfig": {"NetworkMode": mode}}

    def _endpoints(self) -> JSONObject:
        return {name: {"NetworkID": id_for(name), "IPAddress": address} for name, address in self.networks.items()}


def id_for(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def containers_of(workloads: Sequence[JSONObject], pods: Sequence[JSONObject]) -> Iterator[ShownContainer]:
    """Yield the replicas of the workloads that have the annotation ``DOCKER_VIEW``."""
    for service in services_of([workload for workload in workloads if annotation(workload, DOCKER_VIEW)], pods):
        try:
            description = msgspec.json.decode(annotation(service.workload, DOCKER_VIEW), type=_Description)
        except msgspec.DecodeError as error:
            logger.warning("service %s of %s has a malformed %s: %s", service.name, service.project, DOCKER_VIEW, error)
            continue
        for number, replica in enumerate(service.replicas, 1):
            if replica.has_pod:
                yield _container(service, description, replica, number)


def _container(service: ProjectService, description: _Description, replica: Replica, number: int) -> ShownContainer:
    state = State(
        status=replica.state.value,
        exit_code=replica.exit_code or 0,
        started_at=_nanoseconds(replica.started_at),
        finished_at=_nanoseconds(replica.finished_at),
        health={"Status": replica.health.value} if replica.health else None,
    )
    compose_labels = {
        "com.docker.compose.project": service.project,
        "com.docker.compose.service": service.name,
        "com.docker.compose.container-number": str(number),
        "com.docker.compose.oneoff": "False",
    }
    address = replica.pod["status"].get("podIP", "") if state.status == "running" else ""
    return ShownContainer(
        # Clients count on a container's labels never changing, so a pod with new ones is another container.
        id=id_for(meta.uid(replica.pod) + annotation(service.workload, DOCKER_VIEW)),
        name=replica.name,
        image=replica.pod["spec"]["containers"][0].get("image", ""),
        created_at=_nanoseconds(meta.creation_timestamp(replica.pod)),
        labels=description.labels | compose_labels,
        networks=dict.fromkeys(description.networks, address),
        ports=description.ports,
        state=state,
    )


def shown_container(container: Container) -> ShownContainer:
    health = container.state.health
    return ShownContainer(
        id=container.id,
        name=container.compose_name,
        image=container.config["Image"],
        created_at=container.created_at,
        labels={key: value for key, value in container.labels.items() if key not in _HIDDEN_LABELS},
        networks={name: one.address if one.is_plugged else "" for name, one in container.networks.items()},
        ports=list(container.config.get("ExposedPorts") or ()),
        state=msgspec.structs.replace(container.state, error="", health=health and {"Status": health["Status"]}),
    )


def _nanoseconds(time: str | None) -> int:
    return int(datetime.fromisoformat(time).timestamp()) * SECOND if time else 0


def actions_between(old: ShownContainer | None, new: ShownContainer | None) -> Iterator[str]:
    """Yield the events that lead from one state of a container to the next. None stands for its absence."""
    old_run, new_run = _run(old), _run(new)
    if old is None:
        yield "create"
    if old_run and old_run != new_run:
        yield "die"
    if new_run and old_run != new_run:
        yield "start"
    known_health = old.state.health if old and old_run == new_run else None
    if new is None:
        yield "destroy"
    elif new_run and new.state.health and new.state.health not in (known_health, {"Status": "starting"}):
        yield f"health_status: {new.state.health['Status']}"


def _run(container: ShownContainer | None) -> tuple[int, dict[str, str]] | None:
    """Return what tells one run of a container from another, or None if it does not run."""
    if container is None or container.state.status != "running":
        return None
    return container.state.started_at, container.networks
