"""The nftables table of the engine's bridges.

A container reaches its own networks, the machine, what lies beyond the machine, and of the cluster's ranges only the
bundled collector. Only the machine and the members of its networks reach the container, and others its published ports.
Packets between two networks are routed, so none of this needs br_netfilter.

A project's container also talks to pods and Services. It does so only at its pod's IP, by which network policies and
the collector know it.
"""

from collections.abc import Collection, Iterable
from ipaddress import IPv4Network, collapse_addresses
from typing import NamedTuple

from sextant._shared.foundation.linux.firewall_mark import ADMIT, MARKING_HOOK, admit_answers
from sextant._shared.kube.kinds.docker_networks import BRIDGES
from sextant._shared.kube.kinds.hostports import EVERY_ADDRESS, OTLP_PORTS
from sextant._systems.containers.docker.networks.network import Network

TABLE = "inet sextant_docker"
REMOVAL = f"table {TABLE}\ndelete table {TABLE}\n"
_LOOPBACK = IPv4Network("127.0.0.0/8")
_DNS_PORT = 53
_OF_THE_CLUSTER = '"sextant*"'
"""The links of containers, pods and further nodes."""


class GatewayPort(NamedTuple):
    """A published port that containers and the node reach at the gateways' addresses.

    If it ``serves_pods``, the node's pods reach it at their own gateway too.
    """

    protocol: str
    host_port: int
    address: str
    port: int
    serves_pods: bool = False


class PublicPort(NamedTuple):
    """A port that is published at ``host_ip``, an IPv4 address that other machines reach, or at all of them."""

    protocol: str
    host_ip: str
    host_port: int
    address: str
    port: int


class PodNetwork(NamedTuple):
    """The node's pod bridge with its address, and the IPs of the containers that may pass to and from the cluster."""

    bridge: str
    gateway: str
    members: Collection[str]


def ruleset(
    networks: Collection[Network],
    ports: Collection[GatewayPort],
    cluster: Iterable[IPv4Network],
    pods: PodNetwork | None = None,
    public: Collection[PublicPort] = (),
) -> str:
    """Return the script that replaces the table. ``cluster`` has the ranges of pods and Services."""
    if not networks:
        return REMOVAL
    ours = f'"{BRIDGES}"'
    gateways = _set(pool.bridge_address.ip for network in networks for pool in network.pools)
    internal = [network.bridge for network in networks if network.is_internal]
    from_outside = [f"iifname != {_OF_THE_CLUSTER} {_is_translated_to(port)}" for port in public]
    chains = {
        **_cluster_chains(pods, internal),
        "closed_ranges": [
            "type filter hook prerouting priority -110",
            f"iifname {ours} ip daddr != {_LOOPBACK} jump to_cluster",
            f"iifname {ours} ip daddr {_set(collapse_addresses([_LOOPBACK, *cluster]))} drop",
        ],
        "ports": list(map(_translation, ports)),
        # After the rules of Services and host ports, which come first.
        "published_to_pods": ["type nat hook prerouting priority -95", *_translations_for_pods(pods, ports)],
        "published": ["type nat hook prerouting priority -105", f"iifname {ours} ip daddr {gateways} goto ports"],
        # Testcontainers connects to the gateway if the machine is itself a container, as in many CI jobs.
        "published_locally": ["type nat hook output priority -105", f"ip daddr {gateways} goto ports"],
        # Other machines' clients keep their addresses. The listener would show them to a server as its gateway.
        "public": [
            "type nat hook prerouting priority -95",
            f"iifname {_OF_THE_CLUSTER} accept",
            "fib daddr type != local accept",
            f"ip daddr {_LOOPBACK} accept",
            *map(_public_translation, public),
        ],
        "own_ports": [
            MARKING_HOOK,
            *admit_answers(BRIDGES),
            f"iifname {ours} ip daddr {gateways} meta l4proto {{ tcp, udp }} th dport {_DNS_PORT} {ADMIT}",
        ],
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
            f"iifname {ours} ct status dnat ct original ip daddr {gateways} accept",
            *(f"{match} {ADMIT} accept" for match in from_outside),  # the mark lets them pass network policies
            "jump from_cluster",
            "drop",
        ],
        "postrouting": [
            "type nat hook postrouting priority 100",
            *([f'oifname "{pods.bridge}" accept'] if pods else []),
            *(f"fib saddr type != local {match} accept" for match in from_outside),
            f"oifname {ours} ct status dnat masquerade",  # or the reply could take a way that does not translate it
            *(f"ip saddr {_subnets(one)} oifname != {ours} masquerade" for one in networks if one.is_masqueraded),
        ],
    }
    body = "".join("\n  ".join([f" chain {name} {{", *rules]) + "\n }\n" for name, rules in chains.items())
    return f"{REMOVAL}table {TABLE} {{\n{body}}}\n"


def _cluster_chains(pods: PodNetwork | None, internal: Iterable[str]) -> dict[str, list[str]]:
    outgoing = [f'iifname "{bridge}" return' for bridge in internal]
    incoming = []
    if pods:
        outgoing.append(f"ip daddr {pods.gateway} tcp dport {_set(OTLP_PORTS)} accept")
        incoming.append(f'iifname "{pods.bridge}" ct status dnat ct original ip daddr {pods.gateway} accept')
    if pods and pods.members:
        members = _set(sorted(pods.members))
        outgoing.append(f"ip saddr {members} accept")
        incoming.append(f'iifname "{pods.bridge}" ip daddr {members} accept')
        incoming.append(f'iifname != "{BRIDGES}" ip daddr {members} ct status dnat accept')  # as from a node port
    return {"to_cluster": outgoing, "from_cluster": incoming}


def _translation(port: GatewayPort) -> str:
    return f"{port.protocol} dport {port.host_port} dnat ip to {port.address}:{port.port}"


def _public_translation(port: PublicPort) -> str:
    destination = "" if port.host_ip == EVERY_ADDRESS else f"ip daddr {port.host_ip} "
    return f"{destination}{port.protocol} dport {port.host_port} dnat ip to {port.address}:{port.port}"


def _is_translated_to(port: PublicPort) -> str:
    target = f"ip daddr {port.address} {port.protocol} dport {port.port}"
    return f"{target} ct status dnat ct original proto-dst {port.host_port}"


def _translations_for_pods(pods: PodNetwork | None, ports: Iterable[GatewayPort]) -> list[str]:
    if pods is None:
        return []
    return [f'iifname "{pods.bridge}" ip daddr {pods.gateway} {_translation(one)}' for one in ports if one.serves_pods]


def _subnets(network: Network) -> str:
    return _set(pool.cidr for pool in network.pools)


def _set(elements: Iterable[object]) -> str:
    return f"{{ {', '.join(map(str, elements))} }}"
