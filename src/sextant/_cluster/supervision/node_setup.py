"""Checking, setting up and taking down a cluster's further nodes, for ``up``, ``down`` and ``node``."""

import os
from collections.abc import Callable
from ipaddress import IPv4Network

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.nodes import link
from sextant._cluster.nodes.members import FurtherNode, plan_nodes, stored_nodes, surplus_nodes, write_node
from sextant._cluster.settings import ClusterSettings, lock_holder
from sextant._cluster.supervision.node_resources import has_running_pods
from sextant._cluster.systems import CONTROL_PLANE
from sextant._shared.foundation.consent import require_consent
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.reporting import CommandError, report_progress
from sextant._shared.kube.apimachinery.validation import dns1123_subdomain
from sextant._systems.kubernetes.node.net.routes import overlapping, read_routes
from sextant._systems.kubernetes.node.volumes.hostpaths import written_views

type ContainerStopper = Callable[[Layout], None]
"""Stops the containers of a node's data directory, and removes its pod network from the current network namespace."""
_LABEL_CHARACTERS = 63


def require_nodes(layout: Layout, settings: ClusterSettings, *, is_asked: bool) -> None:
    """Raise if the cluster cannot have ``settings.nodes`` nodes. ``is_asked`` means that the flag was given."""
    for node in surplus_nodes(layout, settings):
        _require_no_volumes(layout, node)
        require_no_host_path_data(node)
    if settings.nodes == 1 or not (settings.node or is_asked):
        return
    if cause := obstacle(layout, settings) or _plan_problem(layout, settings):
        remedy = "" if is_asked else "; --nodes 1 removes the further nodes"
        raise CommandError(f"--nodes {settings.nodes}: {cause}{remedy}")


def require_consent_to_remove(layout: Layout, last: ClusterSettings, settings: ClusterSettings, *, yes: bool) -> None:
    """Ask before ``settings`` remove nodes. Those that the ``last`` settings have dropped were agreed to already."""
    if names := ", ".join(node.name for node in surplus_nodes(layout, settings) if node.number <= last.nodes):
        loss = "the emptyDirs, other files and logs of the pods there"
        require_consent(f"Delete {names}, with {loss}?", yes=yes, subject=f"{names} may be deleted, with {loss}")


def obstacle(layout: Layout, settings: ClusterSettings) -> str:
    """Return why a cluster of this kind cannot have further nodes on its machine, or ""."""
    if os.geteuid() != 0 or lock_holder(layout.keeper_lock) is not None:  # root only of a rootless node's namespaces
        return "further nodes need root, to link their network namespaces to the machine's"
    if settings.ha or settings.joined or settings.advertise_address:
        return (
            "a cluster of several machines (--ha, --advertise-address, join) has one node on each, since the others "
            "could not reach further nodes behind this one"
        )
    if not settings.node or CONTROL_PLANE in settings.without:
        return "further nodes need the control plane and the first node to run"
    return "" if find_program("nsenter") else f"missing nsenter ({install_hint('util-linux')})"


def _plan_problem(layout: Layout, settings: ClusterSettings) -> str:
    """Return why the further nodes cannot have their ranges or names, or ""."""
    if settings.nodes > (most := IPv4Network(settings.cluster_cidr).num_addresses // 512):
        return f"the cluster's range {settings.cluster_cidr} has room for {most}; a new cluster takes --cluster-cidr"
    nodes, existing = plan_nodes(layout, settings), {node.number for node in stored_nodes(layout)}
    for node in nodes:
        if len(node.name) > _LABEL_CHARACTERS or dns1123_subdomain(node.name) or node.name == settings.node_name:
            return f"node {node.number} cannot be named {node.name!r}: choose another, short --node-name"
    new = [node.settings.pod_cidr for node in nodes if node.number not in existing]
    routes = read_routes() if new else []  # a cluster that exists starts in spite of a later route, with a warning
    for cidr in (str(settings.link_cidr), *new):
        if route := overlapping(routes, cidr):
            return f"their range {cidr} overlaps the route to {route}; a new cluster takes another --cluster-cidr"
    return ""


def _require_no_volumes(layout: Layout, node: FurtherNode) -> None:
    directory = node.layout.node / "volumes"
    if volumes := [path.name for path in presence.entries(directory)]:
        again = to_type("up", "--nodes", str(stored_nodes(layout)[-1].number), layout=layout)
        raise CommandError(
            f"node {node.name} cannot be removed, since it has the data of the volumes {', '.join(volumes)}: run "
            f"'{again}' and delete their claims, or delete what is in {directory}"
        )


def require_no_host_path_data(node: FurtherNode) -> None:
    """Raise if the node's directory has data in place of a host path. Its ``/run`` holds nothing that must last."""
    for host_path, view in written_views(node.layout.node).items():
        raise CommandError(
            f"node {node.name} cannot be removed, since pods have data in its own {host_path}: "
            f"move or delete what is in {view}"
        )
    directory = node.layout.node / "daemon-state/var/lib"
    for path in presence.walk(directory) if presence.is_dir(directory) else ():
        if not path.is_symlink() and presence.is_file(path) and path.stat().st_size:
            raise CommandError(
                f"node {node.name} cannot be removed, since pods have data in its own "
                f"/var/lib/{path.relative_to(directory).parts[0]}: move or delete what is in {directory}"
            )


def set_up(layout: Layout, settings: ClusterSettings, stop_containers: ContainerStopper) -> None:
    """Give the further nodes of ``settings`` their directories and networks, and stop the containers of surplus ones.

    No agent may be running. The supervisor deletes the surplus nodes once the API is there.
    """
    for node in surplus_nodes(layout, settings):
        report_progress(f"node {node.name} is removed, with its pods and their logs")
    take_down(layout, stop_containers, keep=settings.nodes)
    if nodes := plan_nodes(layout, settings):
        from sextant._cluster.wiring.nodeconfig import pod_mtu

        for node in nodes:
            write_node(layout, node)
        link.connect(settings, nodes, pod_mtu(settings))


def take_down(layout: Layout, stop_containers: ContainerStopper, *, keep: int = 1) -> None:
    """Stop the containers of all but the first ``keep`` nodes, and remove their networks. Their agents have ended."""
    nodes = [
        node
        for node in stored_nodes(layout)
        if node.number > keep and (link.has_namespace(node) or has_running_pods(node.layout))
    ]
    for node in nodes:
        stop_pods(node, stop_containers)
    if nodes and keep == 1:  # else the link, if there is one, is another cluster's
        link.remove_link()
    for node in nodes:
        link.remove_namespace(node)


def stop_pods(node: FurtherNode, stop_containers: ContainerStopper) -> None:
    """Stop the containers of a node whose agent has ended, and remove its pod network. It stays on the link."""
    link.ensure_namespace(node)
    with link.entered(node.network_namespace):
        stop_containers(node.layout)
