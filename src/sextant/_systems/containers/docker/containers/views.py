"""A container as ``inspect`` and the list of containers show it."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.docker.container import Container, State
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.model.config import command
from sextant._systems.containers.docker.model.extension import shown
from sextant._systems.containers.docker.times import SECOND, format_time, human_duration


def inspect(parts: Parts, container: Container, version: tuple[int, ...]) -> JSONObject:
    path, *arguments = command(container.config)
    task = parts.store.task(container)
    config = container.config
    endpoint = container.networks.get(container.host_config["NetworkMode"])
    if endpoint and endpoint.fixed_mac_address:
        config = config | {"MacAddress": endpoint.fixed_mac_address}
    driver = _graph_driver(parts, container)
    return {
        "Id": container.id,
        "Created": format_time(container.created_at),
        "Path": path,
        "Args": arguments,
        "State": describe_state(container.state, task.pid if task and container.state.is_running else 0),
        "Image": container.image_id,
        **parts.networks.paths(container),
        "LogPath": parts.streams.log_path(container),
        "Name": f"/{container.name}",
        "RestartCount": container.restart_count,
        "Driver": driver["Name"],
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": "",
        "ExecIDs": parts.streams.exec_ids(container) or None,
        "HostConfig": container.host_config | {"Links": parts.networks.links(container)},
        "GraphDriver": driver,
        "Mounts": container.mounts,
        "Config": config,
        "NetworkSettings": parts.networks.settings(container, version),
        **shown(container.extension),
    }


def _graph_driver(parts: Parts, container: Container) -> JSONObject:
    snapshotter = parts.daemon.metadata.snapshotter
    if not snapshotter.use_overlay:
        return {"Name": "vfs", "Data": None}
    snapshot = snapshotter.get(parts.store.layer_key(container))
    return {"Name": "overlay2", "Data": {"UpperDir": str(snapshotter.files(snapshot))} if snapshot else None}


def describe_state(state: State, pid: int) -> JSONObject:
    described: JSONObject = {
        "Status": state.status,
        "Running": state.is_running,
        "Paused": state.status == "paused",
        "Restarting": state.status == "restarting",
        "OOMKilled": state.is_oom_killed,
        "Dead": state.status == "dead",
        "Pid": pid,
        "ExitCode": state.exit_code,
        "Error": state.error,
        "StartedAt": format_time(state.started_at),
        "FinishedAt": format_time(state.finished_at),
    }
    if state.health is not None:
        described["Health"] = state.health | {"Status": health_status(state)}
    return described


def health_status(state: State) -> str:
    if state.health is None:
        return "none"
    return "unhealthy" if state.status == "paused" else str(state.health["Status"])


def summaries(parts: Parts, containers: list[Container]) -> list[JSONObject]:
    references = {container.config["Image"] for container in containers}
    image_ids = {reference: image.id for reference in references if (image := parts.images.find(reference))}
    link_names: dict[str, list[str]] = {}
    for parent in parts.store.all():
        for alias, child_id in parent.links.items():
            link_names.setdefault(child_id, []).append(f"/{parent.name}/{alias}")
    return [_summary(parts, container, image_ids, link_names.get(container.id, [])) for container in containers]


def _summary(parts: Parts, container: Container, image_ids: dict[str, str], link_names: list[str]) -> JSONObject:
    path, *arguments = command(container.config)
    reference = container.config["Image"]
    return {
        "Id": container.id,
        "Names": sorted([f"/{container.name}", *link_names]),
        "Image": reference if image_ids.get(reference) == container.image_id else container.image_id,
        "ImageID": container.image_id,
        "Command": " ".join([path, *(f"'{word}'" if " " in word else word for word in arguments)]),
        "Created": container.created_at // SECOND,
        "Ports": parts.networks.port_summary(container),
        "Labels": container.labels,
        "State": container.state.status,
        "Status": status_text(container.state, parts.daemon.now()),
        "HostConfig": {"NetworkMode": container.host_config["NetworkMode"]},
        "NetworkSettings": parts.networks.summary(container),
        "Mounts": container.mounts,
        **shown(container.extension),
    }


def status_text(state: State, now: int) -> str:
    """Return the column STATUS of ``docker ps``."""
    if state.status in ("exited", "restarting"):
        return f"{state.status.title()} ({state.exit_code}) {human_duration((now - state.finished_at) // SECOND)} ago"
    if not state.is_running:
        return "Removal In Progress" if state.status == "removing" else state.status.title()
    uptime = f"Up {human_duration((now - state.started_at) // SECOND)}"
    if state.status == "paused":
        return f"{uptime} (Paused)"
    if state.health is None:
        return uptime
    health = state.health["Status"]
    return f"{uptime} (health: starting)" if health == "starting" else f"{uptime} ({health})"
