"""What the engine tells of containers: their rows of ``ps``, images, volumes, usage and events."""

import re
from collections.abc import Collection, Iterator
from datetime import UTC, datetime

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose import labels
from sextant._tools.compose.engine.client import NOT_FOUND, ignoring
from sextant._tools.compose.engine.follower import period_query
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.formatting import CONTAINER_HEADERS, container_row, labels_text, publisher, shortened
from sextant._tools.compose.requests import Event, Image, Usage

PS_HEADERS = CONTAINER_HEADERS | {name: name.upper() for name in ("Labels", "Mounts", "Networks", "Size")}
PS_HEADERS |= {"LocalVolumes": "LOCAL VOLUMES"}


def row_of(container: Container, *, is_whole: bool) -> JSONObject:
    summary = container.summary
    mounts = summary["Mounts"] or ()
    exit_code = re.match(r"Exited \((\d+)\)", summary["Status"])
    health = re.search(r"(\w*healthy|starting)\)", summary["Status"])
    return container_row(
        container.name,
        container.id,
        summary["Command"],
        datetime.fromtimestamp(summary["Created"], UTC),
        publishers(container),
        is_whole=is_whole,
        ExitCode=int(exit_code[1]) if exit_code else 0,
        Health=health[1] if health else "",
        Image=container.image,
        Labels=labels_text(container.labels),
        LocalVolumes=str(sum(mount.get("Driver") == "local" for mount in mounts)),
        Mounts=",".join(shortened(mount.get("Name") or mount["Source"], 15, is_whole=is_whole) for mount in mounts),
        Networks=",".join(summary["NetworkSettings"]["Networks"] or ()),
        Project=container.labels.get(labels.PROJECT, ""),
        Service=container.service,
        Size="0B",  # Compose does not ask for it either
        State=container.state,
        Status=summary["Status"],
    )


def publishers(container: Container) -> list[JSONObject]:
    ports = container.summary["Ports"] or ()
    return [publisher(one.get("IP", ""), one["PrivatePort"], one.get("PublicPort", 0), one["Type"]) for one in ports]


def image_of(project: Project, container: Container) -> Image:
    image = project.engine.get(f"/images/{container.summary['ImageID']}/json")
    platform = "/".join(filter(None, map(image.get, ("Os", "Architecture", "Variant"))))
    return Image(image["Id"], container.image, platform, image["Size"], image.get("Created"))


def volume_rows(project: Project, services: Collection[str]) -> list[JSONObject]:
    containers = project.containers(services, one_offs=True)
    mounted = {mount.get("Name") for one in containers for mount in one.summary["Mounts"] or ()}
    rows = []
    for volume in project.volumes():
        own = volume["Labels"] or {}
        if labels.VOLUME in own and (not services or volume["Name"] in mounted):
            row = {name: volume[name] for name in ("Driver", "Labels", "Mountpoint", "Name", "Scope")}
            rows.append(row | {"Name": own.get(labels.VOLUME_NAME, volume["Name"]), "Labels": labels_text(own)})
    return rows


def measure(project: Project, container: Container) -> Usage | None:
    with ignoring(NOT_FOUND):
        return _usage(project.engine.get(f"{container.path}/stats", {"stream": False}))
    return None


def _usage(sample: JSONObject) -> Usage:
    """Return the figures of a sample. As in Docker, the inactive page cache does not count as used memory."""
    memory = sample["memory_stats"]
    details = memory.get("stats") or {}
    cache = details.get("total_inactive_file", details.get("inactive_file", 0))
    interfaces = (sample.get("networks") or {}).values()
    transfers = sample["blkio_stats"].get("io_service_bytes_recursive") or ()

    def transferred(kind: str) -> int:
        return sum(one["value"] for one in transfers if one["op"].lower() == kind)

    return Usage(
        cores=_cores_used(sample["precpu_stats"], sample["cpu_stats"]),
        memory=max(0, memory.get("usage", 0) - cache),
        memory_limit=memory.get("limit", 0),
        network=(sum(one["rx_bytes"] for one in interfaces), sum(one["tx_bytes"] for one in interfaces)),
        disk=(transferred("read"), transferred("write")),
        processes=sample["pids_stats"].get("current", 0),
    )


def _cores_used(before: JSONObject, after: JSONObject) -> float:
    own = after["cpu_usage"]["total_usage"] - before["cpu_usage"]["total_usage"]
    machine = after.get("system_cpu_usage", 0) - before.get("system_cpu_usage", 0)
    return float(own / machine * after["online_cpus"]) if own > 0 and machine > 0 else 0


def replica_events(project: Project, since: float | None, until: float | None) -> Iterator[Event]:
    with project.events(**period_query(since, until)) as stream:
        for event in stream.documents():
            given = event["Actor"]["Attributes"]
            if project.has_event(given) and given.get(labels.ONE_OFF) != "True":
                time = datetime.fromtimestamp(event["timeNano"] / 1e9, UTC)
                service = given.get(labels.SERVICE, "")
                yield Event(time, event["Action"], event["Actor"]["ID"], service, _shown_attributes(given))


def _shown_attributes(given: dict[str, str]) -> dict[str, str]:
    hidden = ("com.docker.compose.", "sextant.dev/")
    attributes = {name: given[name] for name in sorted(given) if not name.startswith(hidden)}
    attributes["name"] = given.get(labels.CONTAINER_NAME, given["name"])
    attributes["image"] = given.get(labels.IMAGE_NAME, given["image"])
    return attributes
