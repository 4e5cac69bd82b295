"""Gives a workload the port below 1024 that its Compose file names, if the local node may bind that.

Any other LoadBalancer's low port gets 8000 added. The port policy applies to both alike.
"""

import sys
from collections.abc import Sequence
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from sextant._cluster.supervision.ports import LISTENING, first_unprivileged_port
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_annotations import EXACT_PORT, EXACT_PORT_FEATURE, annotation
from sextant._shared.kube.kinds.hostports import FIRST_UNPRIVILEGED_PORT, LOOPBACK, PRIVILEGED_PORT_OFFSET
from sextant._tools.project.deploying.node_support import nodes_have
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import PUBLISHES_ANNOTATION, names_its_port, section


class LowestPort(NamedTuple):
    """The lowest port at which the local node publishes, and the ``cause`` for which a lower one cannot be had."""

    port: int
    cause: str = ""


async def lowest_port(client: RestClient, *, is_rootless: bool) -> LowestPort:
    """Return how low a port the local node can give."""
    if not await nodes_have(client, EXACT_PORT_FEATURE):
        return LowestPort(FIRST_UNPRIVILEGED_PORT, "a node may run an older Sextant, which publishes no such port")
    if is_rootless:
        setting = "net.ipv4.ip_unprivileged_port_start"
        return LowestPort(first_unprivileged_port(), f"the cluster runs without root, and {setting} is higher")
    return LowestPort(1)


def low_port_services(objects: Sequence[JSONObject]) -> list[JSONObject]:
    """Return the LoadBalancers for which a Compose file names a port of the machine below 1024."""
    return [obj for obj in filter(names_its_port, objects) if _port_of(obj) < FIRST_UNPRIVILEGED_PORT]


def require_low_ports(services: Sequence[JSONObject], lowest: LowestPort) -> None:
    """Raise if the node cannot bind the port of one of the ``low_port_services``."""
    for obj in services:
        if (port := _port_of(obj)) < lowest.port:
            raise DevError(
                f"{annotation(obj, PUBLISHES_ANNOTATION)} cannot be published at port {port}, as {lowest.cause}: "
                f"--any-port takes {port + PRIVILEGED_PORT_OFFSET} or another free one"
            )


def ask_for_low_ports(services: Sequence[JSONObject], lowest: LowestPort) -> None:
    """Have the node publish each of the ``low_port_services`` at its own port, if it can bind that."""
    for obj in services:
        if _port_of(obj) >= lowest.port:
            section(obj, "metadata", "annotations")[EXACT_PORT] = "true"


def is_bound(port: int, protocol: str) -> bool:
    """Whether a ``tcp`` or ``udp`` server has a port of loopback. Unlike trying to bind it, this takes no root."""
    tables = filter(presence.exists, (Path("/proc/net", protocol), Path("/proc/net", f"{protocol}6")))
    rows = (line.split() for table in tables for line in table.read_text().splitlines()[1:])
    servers = (row[1].partition(":") for row in rows if protocol == "udp" or row[3] == LISTENING)
    return any(int(number, 16) == port and _covers_loopback(address) for address, _, number in servers)


def _covers_loopback(text: str) -> bool:
    """Whether an address of the kernel's table, in words of the machine's byte order, receives at 127.0.0.1."""
    words = (int(text[start : start + 8], 16).to_bytes(4, sys.byteorder) for start in range(0, len(text), 8))
    address = ip_address(b"".join(words))
    return address.is_unspecified or str(address) in (LOOPBACK, f"::ffff:{LOOPBACK}")


def _port_of(service: JSONObject) -> int:
    return int(service["spec"]["ports"][0]["port"])
