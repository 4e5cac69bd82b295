"""The addresses under which outside clients reach the ingress gateway when a node masquerades them.

A node masquerades a client that it sends on to another node, and every client of a node port. The gateway then sees an
address of the cluster, which proves nothing about the client. ``externalTrafficPolicy: Local`` masquerades nobody.
"""

from collections.abc import Sequence
from contextlib import suppress
from ipaddress import ip_network

from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import gateway_services, localhost_clients
from sextant._systems.mesh.model.push_context import World


@derived
def forwarding_nodes(world: World) -> Sequence[str]:
    """Return the addresses of clients that have entered by another node than a gateway's."""
    if not (_masquerading_services(world) and localhost_clients(world)):
        return ()
    pods = world.all("Pod", world.settings.root_namespace)
    homes = {pod.spec["nodeName"] for pod in pods if pod.labels.get("istio") == "ingressgateway"} - {""}
    addresses: set[str] = set()
    for node in world.all("Node"):
        if homes - {node.name}:
            outer, bridges = _addresses(node)
            addresses |= outer if node.name in homes else outer | bridges
    return sorted(addresses)


@derived
def forwarders(world: World) -> Sequence[str]:
    """Return ``forwarding_nodes``, and the addresses of clients that have called a node port of the gateway's node."""
    ports = (port for service in _masquerading_services(world) for port in service.spec.get("ports") or ())
    if not any(port.get("nodePort") for port in ports):
        return forwarding_nodes(world)
    return sorted({address for node in world.all("Node") for group in _addresses(node) for address in group})


def _masquerading_services(world: World) -> list[Config]:
    services = (service.source for service in gateway_services(world))
    return [service for service in services if service.spec.get("externalTrafficPolicy") != "Local"]


def _addresses(node: Config) -> tuple[set[str], set[str]]:
    """Return a node's addresses towards other nodes, and those towards its own pods.

    Of a range of pod addresses, the tunnel has the first and the bridge the second.
    """
    outer: set[str] = set()
    bridges: set[str] = set()
    for text in node.spec["networks"]:
        with suppress(ValueError):  # a node's addresses include its host name
            network = ip_network(text, strict=False)
            outer.add(str(network[0]))
            if network.num_addresses > 1:
                bridges.add(str(network[1]))
    return outer - bridges, bridges
