"""Host resources that a node holds: running pods, which outlive the cluster's processes, and the pod network."""

import os
import socket
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import stored_nodes
from sextant._cluster.settings import POD_BRIDGE

UNIX_SOCKETS = Path("/proc/net/unix")
"""Lists the Unix sockets of the reader's network namespace only."""


def has_running_pods(layout: Layout) -> bool:
    """Whether the node in ``layout``, or one of its further nodes, has running pods."""
    runtimes = (layout.runtime, *(node.layout.runtime for node in stored_nodes(layout)))
    directories = [runtime / "sandboxes" for runtime in runtimes if (runtime / "sandboxes").is_dir()]
    if not directories:
        return False
    from sextant._systems.containers.runtime.tasks.monitor_link import running_monitors

    return any(any(running_monitors(sandboxes)) for sandboxes in directories)


def has_pod_network(layout: Layout) -> bool:
    """Whether a pod network is set up, as it is from the node's start until ``sextant down``."""
    return has_running_pods(layout) or (os.geteuid() == 0 and POD_BRIDGE in dict(socket.if_nameindex()).values())


def has_left_bridge(layout: Layout) -> bool:
    """Whether ``layout`` has had a node, and the pod bridge is still there with no cluster's pods on it."""
    if not ((layout.runtime / "network").is_dir() and has_pod_network(layout)):
        return False
    from sextant._systems.kubernetes.node.net.routes import has_ports

    return not has_ports(POD_BRIDGE)


def other_node(layout: Layout) -> Layout | None:
    """Return the data directory of another local cluster whose running node already uses the pod bridge, or None.

    A rootless node has its own network namespace, and never conflicts.
    """
    if os.geteuid() != 0 or all(name != POD_BRIDGE for _, name in socket.if_nameindex()):
        return None
    for line in os.fsdecode(UNIX_SOCKETS.read_bytes()).splitlines():
        path = Path("/", line.partition(" /")[2])
        other = Layout(path.parent.parent)
        if path == other.cri_socket and other.cluster_file.exists() and not other.root.samefile(layout.root):
            return other
    return None
