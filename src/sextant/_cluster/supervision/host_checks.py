"""Conflicts between a cluster's settings and the host's network, which ``up``, ``status`` and ``doctor`` report."""

import errno
import os
import socket
from typing import NamedTuple

from sextant._cluster.bundled.parts import POD_NETWORK, SERVICE_LB
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.programs import ProgramError
from sextant._shared.foundation.reporting import report_warning
from sextant._shared.wire.pod_network import POD_NETWORK_VARIABLE
from sextant._systems.kubernetes.node.net.routes import overlapping, read_routes


class HostConflict(NamedTuple):
    """Something that the cluster runs in spite of. ``subject`` names the check."""

    subject: str
    cause: str
    remedy: str


def host_conflicts(layout: Layout, settings: ClusterSettings) -> list[HostConflict]:
    conflicts = _overlaps(settings) if settings.node else []
    if (address := settings.advertise_address) and not _has_address(address):
        again = to_type("up", "--restart", "--advertise-address", "ADDRESS", layout=layout)
        move = "" if settings.joined or settings.ha else f", or run '{again}'"
        cause = f"this machine does not have its advertised address {address}, so other machines cannot reach it"
        conflicts.append(HostConflict("advertised address", cause, f"give it that address again{move}"))
    return conflicts + _unpublished(layout, settings)


def _unpublished(layout: Layout, settings: ClusterSettings) -> list[HostConflict]:
    """Return why ``--publish`` has no effect, if it has none."""
    if not settings.publish:
        return []
    if not settings.node or os.geteuid():
        cause, remedy = "this machine runs no node as root", "start one"
    elif SERVICE_LB in settings.disabled:
        cause, remedy = f"the part {SERVICE_LB} is disabled", "enable it"
    elif settings.publish == settings.gateway:
        cause, remedy = "that is the pod bridge's address", "name another"
    elif not _has_address(settings.publish):
        cause, remedy = "this machine does not have that address", "give it that address again"
    else:
        return []
    off = to_type("up", "--restart", "--publish", "", layout=layout)
    cause = f"nothing is published at {settings.publish}, since {cause}"
    return [HostConflict("published address", cause, f"{remedy}, or start the cluster with: {off}")]


def warn_of_host_conflicts(layout: Layout, settings: ClusterSettings) -> None:
    for conflict in host_conflicts(layout, settings):
        report_warning(f"{conflict.cause}: {conflict.remedy}")


def _overlaps(settings: ClusterSettings) -> list[HostConflict]:
    try:
        routes = read_routes()
    except ProgramError as error:
        return [HostConflict("routes", f"the host's routes are unknown ({error})", "install iproute2")]
    pods = settings.cluster_cidr if settings.tunnel_address else settings.pod_cidr
    # a rootless node's ranges are in a network of its own
    rootless_loss = (
        "pods cannot reach that network, and after a start with this route, webhook calls and scrapes go there "
        f"and not to pods, unless {POD_NETWORK_VARIABLE} names the range"
    )
    service_loss = rootless_loss if os.geteuid() else "pods cannot reach that network"
    pod_loss = rootless_loss if os.geteuid() else "that network or the pods cannot be reached"
    ranges = (
        ("pod range", pods, "--cluster-cidr", pod_loss),
        ("Service range", settings.service_cidr, "--service-cidr", service_loss),
    )
    return [
        HostConflict(
            subject,
            f"the {subject} {cidr} overlaps the route to {route}, so {loss}",
            f"move that network, or start a new cluster with another {flag}",
        )
        for subject, cidr, flag, loss in ranges
        if (route := overlapping(routes, cidr)) and not (cidr == pods and POD_NETWORK in settings.disabled)
    ]


def _has_address(address: str) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError as error:
            if error.errno != errno.EADDRNOTAVAIL:
                raise
            return False
    return True
