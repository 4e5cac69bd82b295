"""Checks before a start that the pod network has room for as many pods as the nodes may run."""

from ipaddress import IPv4Network

from sextant._cluster.bundled.parts import POD_NETWORK
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import plan_nodes
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.reporting import CommandError

_BRIDGE_PORTS = 1023
"""The most that Linux gives a bridge."""
_UNUSABLE_ADDRESSES = 3
"""The network's, the gateway's and the broadcast address."""


def require_room_for_pods(layout: Layout, settings: ClusterSettings) -> None:
    """Refuse a limit under which a node would accept pods that it can never give an address."""
    if not settings.node or POD_NETWORK in settings.disabled:
        return
    wanted = settings.max_pods or _configured_limit(layout)
    if not wanted:
        return
    from sextant._systems.kubernetes.node.net.selftest import PROBES

    setting = f"--max-pods {wanted}" if settings.max_pods else f"maxPods: {wanted} in kubelet.yaml"
    for node in (settings, *(further.settings for further in plan_nodes(layout, settings))):
        room = IPv4Network(node.pod_cidr).num_addresses - _UNUSABLE_ADDRESSES - PROBES
        if wanted > room:
            owner = f"the range {node.pod_cidr} of the node {node.effective_node_name}"
            raise CommandError(f"{setting} is too high: {owner} has addresses for {room} pods")
    if wanted > (room := _BRIDGE_PORTS - PROBES):
        raise CommandError(f"{setting} is too high: a node's bridge has ports for {room} pods; add nodes with --nodes")


def _configured_limit(layout: Layout) -> int:
    """Return ``maxPods`` of ``kubelet.yaml``, or 0 if there is no valid file."""
    file = layout.root / "kubelet.yaml"
    if not presence.has_settings(file):
        return 0
    from sextant._systems.kubernetes.node.kubeletconfig import read_kubelet_configuration

    try:
        return read_kubelet_configuration(file).max_pods
    except ConfigError:  # the node reports that, and starts with its last valid settings
        return 0
