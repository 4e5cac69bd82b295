"""What a mount of Docker's socket becomes: a read-only view of the project, or if allowed Sextant's own socket.

What the view shows of a service is on its workload, not on its pods, so that adding a proxy restarts no other service.
"""

import json
import re
from collections.abc import Iterable
from pathlib import Path

from sextant._shared.cri.annotations import DOCKER_SOCKET
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.kinds.docker_annotations import DOCKER_VIEW, annotation
from sextant._tools.project.containers.model import ENDPOINTS
from sextant._tools.project.containers.mount_rules import VIEW_NOTE, allowed_engine_socket, is_replaced_socket
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.workloads.network import Ports
from sextant._tools.project.workloads.service import Service, list_in_annotation

_EXPOSED_PORT = re.compile(r"([0-9]{1,5})(/[a-z]+)?")


def is_wanted(services: Iterable[Service], boundary: Boundary) -> bool:
    """Whether a service needs the Docker view: it mounts the machine's Docker socket, which is not allowed."""
    mounts = (mount for service in services for mount in service.model.get("HostConfig.Mounts", ()))
    sources = (Path(mount.get("Source")) for mount in mounts if mount.get("Type") == "bind")
    return any(is_replaced_socket(source, boundary) for source in sources) and not allowed_engine_socket(boundary)


def mount(service: Service, target: str) -> None:
    list_in_annotation(service.template, DOCKER_SOCKET, target)
    service.warn(VIEW_NOTE.format(target=target, socket="DATA_DIR/run/docker.sock"), "volumes")


def take_description(service: Service, document: JSONMapping, ports: Ports) -> dict[str, str]:
    """Return the annotation that puts a service's workload into the view."""
    networks = [document["networks"][key]["name"] for key in service.model.get(ENDPOINTS, ())]
    description = {
        "labels": {key: value or "" for key, value in service.take_field("Config.Labels", {}).items()},
        "networks": networks or ["host" if service.pod.get("hostNetwork") else "bridge"],
        "ports": [f"{number}/{protocol.lower()}" for number, protocol in ports.listed],
    }
    return {DOCKER_VIEW: json.dumps(description, sort_keys=True)}


def add_image(workload: JSONObject, config: JSONMapping) -> None:
    """Add the labels and ports of its image's ``config`` to a workload that is in the view."""
    if not (text := annotation(workload, DOCKER_VIEW)):
        return
    description = json.loads(text)
    matches = (_EXPOSED_PORT.fullmatch(port.lower()) for port in config.get("ExposedPorts") or ())
    exposed = {match[1] + (match[2] or "/tcp") for match in matches if match}
    description["ports"] = sorted(exposed.union(description["ports"]))
    description["labels"] = (config.get("Labels") or {}) | description["labels"]
    workload["metadata"]["annotations"][DOCKER_VIEW] = json.dumps(description, sort_keys=True)
