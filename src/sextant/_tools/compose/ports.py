"""What a project tells the engine about its ports, and what it learns of them.

The engine chooses the ports at each start (``docker.networks.ports``). It cannot know where a project's workloads were
published, so their ``down`` leaves that in a file.
"""

import json
import os
import socket
from collections.abc import Iterable
from pathlib import Path
from typing import Any

ADDRESSES_VARIABLE = "SEXTANT_COMPOSE_HOST_IPS"
"""If 1, ``ports`` listen where they do in Docker, even if other machines reach that. No project file can set it."""
_FORMAT_VERSION = 1


def extension(data_directory: Path, namespace: str, project: str, service: str) -> dict[str, Any]:
    """Return the extension's ``Ports`` for a service, which is given by the name of its Kubernetes objects."""
    former = _read(_file(data_directory, namespace, project)).get(service, {})
    return {"UsesHostIps": uses_host_ips(), "Former": former}


def uses_host_ips() -> bool:
    return os.environ.get(ADDRESSES_VARIABLE) == "1"


def remember(data_directory: Path, namespace: str, project: str, services: Iterable[dict[str, Any]]) -> None:
    """Keep the ports of a project's Kubernetes ``services``, which are about to be deleted."""
    from sextant._shared.foundation.files.atomic import write_atomic
    from sextant._shared.kube.kinds.docker_annotations import annotation
    from sextant._shared.kube.kinds.projects import PUBLISHES_ANNOTATION

    file = _file(data_directory, namespace, project)
    former = _read(file)
    for obj in services:
        written = obj["metadata"]["name"].rpartition("-")[2]
        if (service := annotation(obj, PUBLISHES_ANNOTATION)) and written.isdecimal():
            port = obj["spec"]["ports"][0]
            former.setdefault(service, {})[f"{written}/{port['protocol'].lower()}"] = port["port"]
    if former:
        file.parent.mkdir(mode=0o700, exist_ok=True)
        write_atomic(file, json.dumps({"version": _FORMAT_VERSION, "services": former}))


def warnings(service: str, container: dict[str, Any]) -> list[str]:
    """Return what to say about the ports of a running container, as it is listed or inspected."""
    return [f"{service} {note}" for note in _report(container).get("Notes", ())]


def accepts_any(container: dict[str, Any]) -> bool:
    """Whether a listed container takes a spare port for one that cannot be had."""
    return bool((container.get("Sextant") or {}).get("Ports", {}).get("AnyPort"))


def can_return(container: dict[str, Any]) -> bool:
    """Whether a port that was in use at the container's start is free now, so that a restart would get it."""
    return any(_is_free(port) for port in _report(container).get("InUse", ()))


def lost_ports(container: dict[str, Any], others: Iterable[dict[str, Any]]) -> list[str]:
    """Return the ports on 127.0.0.1 that a stopped container had, and that one of the listed ``others`` has now."""
    bound = (port for other in others for port in other["Ports"] if port.get("IP") == "127.0.0.1")
    taken = {f"{port['PublicPort']}/{port['Type']}" for port in bound}
    return [text.partition("/")[0] for text in _report(container).get("Held", ()) if text in taken]


def _report(container: dict[str, Any]) -> dict[str, Any]:
    return container["NetworkSettings"].get("Sextant") or {}


def _is_free(port: str) -> bool:
    number, _, protocol = port.partition("/")
    with socket.socket(type=socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
        try:
            probe.bind(("127.0.0.1", int(number)))
        except OSError:
            return False
    return True


def _file(data_directory: Path, namespace: str, project: str) -> Path:
    return data_directory / "former-ports" / f"{namespace}.{project}.json"


def _read(file: Path) -> dict[str, dict[str, int]]:
    stored = json.loads(file.read_bytes()) if file.exists() else {}
    return stored["services"] if stored.get("version") == _FORMAT_VERSION else {}
