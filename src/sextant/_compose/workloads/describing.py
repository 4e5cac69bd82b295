"""What the cluster tells of a project's pods: their rows of ``ps``, ports, images, volumes and usage."""

import os
from collections.abc import Sequence
from datetime import datetime

import orjson

from sextant._compose import labels
from sextant._compose.cluster.session import Container, Session
from sextant._compose.formatting import container_row, publisher
from sextant._compose.requests import Image, Usage
from sextant._docker.times import human_duration
from sextant.api._projects import (
    EXTERNAL_ANNOTATION,
    PROJECT_LABEL,
    VOLUME_ANNOTATION,
    Health,
    PublishedPort,
    Replica,
    State,
    published_ports,
)
from sextant.api.docker_annotations import annotation
from sextant.apimachinery import meta
from sextant.client.lookup import find
from sextant.client.resources import PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, SERVICES
from sextant.client.rest import Selection
from sextant.foundation.jsonio import JSONObject

_SAMPLE_SECONDS = 1.0
_ADDRESS = "127.0.0.1"


async def _ports(session: Session, container: Container) -> list[PublishedPort]:
    project, namespace = session.place
    listed = await session.client.list(SERVICES, namespace, selection=Selection(labels=f"{PROJECT_LABEL}={project}"))
    pod = container.replica.pod
    numbers = {
        one.get("name"): one["containerPort"] for each in pod["spec"]["containers"] for one in each.get("ports", ())
    }
    ports = (one for service in listed["items"] or () for one in published_ports(service, pod))
    return [PublishedPort(one.published, numbers.get(one.target, one.target), one.protocol) for one in ports]


async def row_of(session: Session, container: Container, *, is_whole: bool) -> JSONObject:
    replica, definition, now = container.replica, session.definition, session.client.clock.now()
    spec, created = replica.pod["spec"]["containers"][0], meta.creation_timestamp(replica.pod) or ""
    config = await session.runtime.image_config(spec["image"])
    command = _command(spec, config)
    service = definition.services.get(container.service, {}) if definition else {}
    exposed = [*(config.get("ExposedPorts") or ()), *service.get("expose", ())]
    publishers = await publishers_of(session, container, exposed)
    return container_row(
        container.name,
        container.id,
        command,
        datetime.fromisoformat(created),
        publishers,
        is_whole=is_whole,
        ExitCode=(replica.exit_code or 0) if replica.state is State.EXITED else 0,
        Health=replica.health.value,
        Image=_image_name(session, container),
        Project=session.name,
        Service=container.service,
        State=replica.state.value,
        Status=_status(replica, now),
    )


async def publishers_of(session: Session, container: Container, exposed: Sequence[str] = ()) -> list[JSONObject]:
    is_running = container.replica.state is State.RUNNING
    return _publishers(await _ports(session, container), exposed) if is_running else []


async def image_of(session: Session, container: Container) -> Image:
    """Describe a container's image. Of one that only another node has, the name alone is known."""
    request = {"image": {"image": container.replica.pod["spec"]["containers"][0]["image"]}, "verbose": True}
    status = await session.runtime.call("ImageStatus", request, "ImageService")
    if not (image := status.get("image")):
        return Image("", _image_name(session, container), "", 0, None)
    spec = orjson.loads(status["info"]["info"])["imageSpec"]
    platform = "/".join(filter(None, map(spec.get, ("os", "architecture", "variant"))))
    return Image(image["id"], _image_name(session, container), platform, int(image["size"]), spec.get("created"))


def _image_name(session: Session, container: Container) -> str:
    """Return the name of a container's image: Compose's if the project has built it."""
    name, definition = str(container.replica.pod["spec"]["containers"][0]["image"]), session.definition
    if definition and container.service in definition.services and name.startswith("sextant.local/"):
        return definition.image(container.service)
    return name


async def volume_rows(session: Session, mounting: Sequence[Container] | None) -> list[JSONObject]:
    """Describe the named volumes that the project has made, or only those that the containers ``mounting`` have."""
    from sextant._compose.cluster.removal import Remover
    from sextant._project.workloads.volumes import claims_of

    claims = await Remover(session.client, *session.place).own(PERSISTENTVOLUMECLAIMS) if session.record else []
    mounted = {name for container in mounting or () for name in claims_of(container.replica.pod)}
    rows = []
    for claim in claims:
        name = annotation(claim, VOLUME_ANNOTATION)
        is_own = bool(name) and annotation(claim, EXTERNAL_ANNOTATION) != "true"
        if is_own and (mounting is None or meta.name(claim) in mounted):
            row = {"Driver": "local", "Labels": f"{labels.PROJECT}={session.name}"}
            rows.append(row | {"Mountpoint": await _folder_of(session, claim), "Name": name, "Scope": "local"})
    return rows


async def _folder_of(session: Session, claim: JSONObject) -> str:
    """Return the folder of a claim's volume on its node; "" if it has none yet, or is of another kind."""
    name = claim["spec"].get("volumeName")
    volume = await find(session.client, PERSISTENTVOLUMES, name, "") if name else None
    spec = volume["spec"] if volume else {}
    return str((spec.get("local") or spec.get("hostPath") or {}).get("path", ""))


async def measure(session: Session, container: Container) -> Usage:
    """Measure a container. The CRI has no disk traffic, and nothing of a container on another node."""
    before, _ = await _sample(session, container)
    await session.clock.sleep(_SAMPLE_SECONDS)
    own, pod = await _sample(session, container)
    cores = None
    if before.get("cpu") and own.get("cpu"):
        used = _value(own["cpu"], "usageCoreNanoSeconds") - _value(before["cpu"], "usageCoreNanoSeconds")
        cores = used / (int(own["cpu"]["timestamp"]) - int(before["cpu"]["timestamp"]))
    memory, limit = None, os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    if own.get("memory"):
        memory = _value(own["memory"], "workingSetBytes")
        if "availableBytes" in own["memory"]:
            limit = min(limit, memory + _value(own["memory"], "availableBytes"))
    interface = (pod.get("network") or {}).get("defaultInterface")
    network = (_value(interface, "rxBytes"), _value(interface, "txBytes")) if interface else None
    processes = _value(pod["process"], "processCount") if pod.get("process") else None
    return Usage(cores, memory, limit, network, None, processes)


async def _sample(session: Session, container: Container) -> tuple[JSONObject, JSONObject]:
    """Return the CRI's statistics of a container and of its pod. Both are empty if it does not run on this node."""
    selector = {"labelSelector": {"io.kubernetes.pod.uid": meta.uid(container.replica.pod)}}
    for sandbox in (await session.runtime.call("ListPodSandboxStats", {"filter": selector})).get("stats") or ():
        for stats in sandbox["linux"].get("containers") or ():
            if stats["attributes"]["id"] == container.id:
                return stats, sandbox["linux"]
    return {}, {}


def _value(stats: JSONObject, name: str) -> int:
    return int((stats.get(name) or {}).get("value", 0))


def _command(spec: JSONObject, config: JSONObject) -> str:
    program, arguments = ([word.replace("$$", "$") for word in spec.get(key, ())] for key in ("command", "args"))
    if not program:
        program, arguments = config.get("Entrypoint") or [], arguments or config.get("Cmd") or []
    return " ".join(f"'{word}'" if " " in word else word for word in (*program, *arguments))


def _publishers(published: list[PublishedPort], exposed: Sequence[str]) -> list[JSONObject]:
    parts = (text.partition("/") for text in exposed)
    others = {(int(number), protocol or "tcp") for number, _, protocol in parts if number.isdecimal()}
    taken = [(one.target, one.protocol) for one in published]
    ports = [*(PublishedPort(0, *one) for one in sorted(others) if one not in taken), *published]
    return [publisher(_ADDRESS, one.target, one.published, one.protocol) for one in ports]


def _status(replica: Replica, now: float) -> str:
    if replica.state is State.RUNNING:
        health = "health: starting" if replica.health is Health.STARTING else replica.health
        return f"Up {_age(replica.started_at, now)}" + (f" ({health})" if health else "")
    if replica.state in (State.EXITED, State.RESTARTING) and replica.finished_at:
        return f"{replica.state.title()} ({replica.exit_code}) {_age(replica.finished_at, now)} ago"
    return "Removal In Progress" if replica.state is State.REMOVING else replica.state.title()


def _age(timestamp: str, now: float) -> str:
    return human_duration(int(now - datetime.fromisoformat(timestamp).timestamp()))
