"""Reads the TCP addresses on which a pod of this machine listens, from ``/proc``."""

import asyncio
import contextlib
import ipaddress
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.listeners import parse_sockets
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL
from sextant._shared.kube.kinds.pod_ports import DEBUG_PORT_ANNOTATION, FIRST_EPHEMERAL_PORT, RELAYS_VARIABLE

_RESOLVER = "127.0.0.11"
"""Where the node answers a Compose service's lookups, as Docker does."""
type Sockets = Sequence[tuple[str, int]]


async def application_sockets(pod: JSONObject) -> Sockets:
    """Return what a local pod listens on, without ``dev``'s relays, and its debugger, which also takes random ports."""
    sockets = await asyncio.to_thread(listening_sockets, directory_of(pod))
    relayed = _relayed_ports(pod)
    sockets = [(address, port) for address, port in sockets if str(port) not in relayed and address != _RESOLVER]
    annotations = pod["metadata"].get("annotations") or {}
    if not any(key.startswith(DEBUG_PORT_ANNOTATION) for key in annotations):
        return sockets
    return [
        (address, port)
        for address, port in sockets
        if not ipaddress.ip_address(address).is_loopback
        or (port < FIRST_EPHEMERAL_PORT and f"{DEBUG_PORT_ANNOTATION}{port}" not in annotations)
    ]


def directory_of(pod: JSONObject) -> str:
    """Return the pod's UID, or what stands for it in the mounts of a Docker container."""
    return meta.labels(pod).get(CONTAINER_LABEL) or meta.uid(pod)


def _relayed_ports(pod: JSONObject) -> set[str]:
    containers = (pod.get("spec") or {}).get("containers") or ()
    variables = (variable for container in containers for variable in container.get("env") or ())
    relays = " ".join(variable.get("value", "") for variable in variables if variable["name"] == RELAYS_VARIABLE)
    return {relay.partition(":")[0] for relay in relays.split()}


def listening_sockets(pod_uid: str) -> list[tuple[str, int]]:
    """Return the TCP addresses that a pod of this machine listens on; none if it runs elsewhere."""
    for process in processes_of(pod_uid):
        with contextlib.suppress(OSError):  # it has ended
            tables = [table.read_text() for table in process.glob("net/tcp*")]
            return sorted({address for table in tables for address in parse_listeners(table)})
    return []


def processes_of(pod_uid: str) -> Iterator[Path]:
    """Yield the processes of a pod, found by their mounts, which come from the pod's directory on the node."""
    name = re.escape(pod_uid)
    own = re.compile(rf"/pods/{name}/\S* /dev/|/containers/{name}\w+/hostname /etc/".encode())
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended, or is hidden
            if own.search((process / "mountinfo").read_bytes()):
                yield process


def parse_listeners(table: str) -> Iterator[tuple[str, int]]:
    """Yield the addresses and ports of the listening sockets in ``/proc/net/tcp`` or ``tcp6``."""
    return ((str(sock.address), sock.port) for sock in parse_sockets(table, "TCP"))
