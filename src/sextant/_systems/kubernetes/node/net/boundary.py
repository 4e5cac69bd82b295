"""The nftables chains that keep other machines out of the cluster's address ranges. No I/O.

Linux accepts a packet for the bridge address on any interface and forwards packets to pods, so a machine on the LAN
needs only a route to reach both. Node ports, host ports and external IPs have other addresses, and are not affected.
"""

from collections.abc import Collection, Iterable
from ipaddress import IPv4Address, IPv4Network, collapse_addresses

from sextant._shared.kube.kinds.docker_networks import BRIDGES
from sextant._shared.kube.kinds.hostports import OTLP_PORTS
from sextant._systems.kubernetes.node.net.routes import Route, uplinks_of
from sextant._systems.kubernetes.node.net.tunnel import LINK
from sextant._systems.kubernetes.node.services.model import ServicePort

_BEFORE_DNAT = -110
_BEFORE_HOST_PORTS = -105


def boundary_chains(
    bridge: str, gateway: str, ranges: Collection[IPv4Network], peers: Collection[IPv4Network], routes: Iterable[Route]
) -> dict[str, list[str]]:
    """Return the chains that admit only this machine, its pods, the tunnel and ``peers`` to ``ranges`` and ``gateway``.

    A peer's packet must arrive on the interface that leads to it. If the main table of the host's ``routes``
    shows that no pods are behind the bridge, CNI plug-ins connect them by interfaces of any name; then only packets
    from the interfaces with a default route are dropped. Where another network of the host lies within ``ranges``,
    that network and the host's address in it stay reachable.
    """
    routes = list(routes)
    table = [(route.link, route.destination) for route in routes if route.table == "main"]
    has_pods = any(link == bridge and IPv4Address(gateway) in network for link, network in table)
    outside = ["drop"] if has_pods else [f'iifname "{link}" drop' for link in uplinks_of(routes)]
    others = (network for link, network in table if link not in (bridge, LINK))
    foreign = [network for network in others if any(map(network.subnet_of, ranges))]
    protected = f"ip daddr {_set(ranges)} fib daddr type != local"
    protected += f" ip daddr != {_set(foreign)}" if foreign and has_pods else ""
    return {
        "boundary": [
            "ct state established,related accept",
            f'iifname {{ "lo", "{bridge}", "{LINK}" }} accept',
            f'iifname "{BRIDGES}" accept',  # the table of Docker's engine has decided
            *([f"ip saddr {_set(peers)} fib saddr . iif oif exists accept"] if peers else []),
            *outside,
        ],
        "boundary_prerouting": [
            f"type filter hook prerouting priority {_BEFORE_DNAT}; policy accept;",
            f"ip daddr {gateway} goto boundary",
            f"{protected} goto boundary",
        ],
        # a node port may lead to the bridge address
        "boundary_input": ["type filter hook input priority 0; policy accept;", f"ip daddr {gateway} goto boundary"],
    }


def collector_chains(gateway: str, ports: Iterable[ServicePort]) -> dict[str, list[str]]:
    """Return the chain that keeps a host port from taking other nodes' calls to the bundled collector's Service.

    The calling node has translated them to ``gateway`` already. A connection is translated only once on each node,
    so translating them to the same address leaves nothing for the host port's rule.
    """
    endpoints = (endpoint for port in ports if port.namespace == "kube-system" for endpoint in port.endpoints)
    served = {endpoint.port for endpoint in endpoints if endpoint.address == gateway}
    rules = [
        f'iifname "{LINK}" ip daddr {gateway} tcp dport {port} dnat to {gateway}'
        for port in OTLP_PORTS
        if port in served
    ]
    hook = f"type nat hook prerouting priority {_BEFORE_HOST_PORTS}; policy accept;"
    return {"collector_prerouting": [hook, *rules]} if rules else {}


def _set(networks: Iterable[IPv4Network]) -> str:
    return f"{{ {', '.join(map(str, collapse_addresses(networks)))} }}"
