"""The nftables table of the engine's bridges.

A container reaches its own networks, the machine, and what lies beyond the machine, but not the cluster's ranges.
Only the machine and the members of its networks reach the container. Packets between two networks are routed, so
none of this needs br_netfilter.
"""

from collections.abc import Collection, Iterable
from ipaddress import IPv4Network, collapse_addresses
from typing import NamedTuple

from sextant._docker.networks.network import BRIDGE_PREFIX, Network

TABLE = "inet sextant_docker"
REMOVAL = f"table {TABLE}\ndelete table {TABLE}\n"
BRIDGES = f"{BRIDGE_PREFIX}*"
_LOOPBACK = IPv4Network("127.0.0.0/8")


class GatewayPort(NamedTuple):
    """A published port that containers and the node reach at the gateways' addresses."""

    protocol: str
    host_port: int
    address: str
    port: int


def ruleset(networks: Collection[Network], ports: Iterable[GatewayPort], cluster: Iterable[IPv4Network]) -> str:
    """Return the script that replaces the table. ``cluster`` has the ranges of pods and Services."""
    if not networks:
        return REMOVAL
    ours = f'"{BRIDGES}"'
    gateways = _set(pool.bridge_address.ip for network in networks for pool in network.pools)
    internal = [network.bridge for network in networks if network.is_internal]
    chains = {
        "closed_ranges": [
            "type filter hook prerouting priority -110",
            f"iifname {ours} ip daddr {_set(collapse_addresses([_LOOPBACK, *cluster]))} drop",
        ],
        "ports": [f"{one.protocol} dport {one.host_port} dnat ip to {one.address}:{one.port}" for one in ports],
        "published": ["type nat hook prerouting priority -105", f"iifname {ours} ip daddr {gateways} goto ports"],
        # Testcontainers connects to the gateway if the machine is itself a container, as in many CI jobs.
        "published_locally": ["type nat hook output priority -105", f"ip daddr {gateways} goto ports"],
        # Network policies trust source addresses, and a container may have raw sockets.
        "own_source": [*(f'iifname "{one.bridge}" ip saddr {_subnets(one)} return' for one in networks), "drop"],
        "input": [
            "type filter hook input priority 0",
            f"iifname {ours} goto own_source",
            f'iifname != "lo" ip daddr {gateways} drop',
        ],
        "forward": [
            "type filter hook forward priority 0",
            f"iifname != {ours} oifname != {ours} accept",
            *(f'iifname "{one.bridge}" oifname "{one.bridge}" accept' for one in networks),
            *(f'{side} "{bridge}" drop' for bridge in internal for side in ("iifname", "oifname")),
            f"iifname {ours} jump own_source",
            "tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu",
            f"oifname != {ours} accept",
            "ct state established,related accept",
            f"iifname {ours} ct status dnat accept",
            "drop",
        ],
        "postrouting": [
            "type nat hook postrouting priority 100",
            f"oifname {ours} ct status dnat masquerade",  # or the reply could take a way that does not translate it
            *(f"ip saddr {_subnets(one)} oifname != {ours} masquerade" for one in networks if one.is_masqueraded),
        ],
    }
    body = "".join("\n  ".join([f" chain {name} {{", *rules]) + "\n }\n" for name, rules in chains.items())
    return f"{REMOVAL}table {TABLE} {{\n{body}}}\n"


def _subnets(network: Network) -> str:
    return _set(pool.cidr for pool in network.pools)


def _set(elements: Iterable[object]) -> str:
    return f"{{ {', '.join(map(str, elements))} }}"
