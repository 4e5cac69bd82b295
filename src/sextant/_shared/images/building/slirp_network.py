"""Decides what a network that slirp4netns connects may reach. ``slirp_hook`` makes that network.

slirp4netns connects from the machine itself and as the user. The machine's firewall would let that pass, and Sextant's
own ports would take it for their owner. So all of the machine's addresses are closed, like the cluster's.
"""

import re
import socket
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program
from sextant._shared.images.building.network import (
    HOST_GATEWAY,
    ConfiguredServer,
    LoopbackServer,
    addresses_of,
    on_loopback,
)
from sextant._shared.images.building.steps import BuildError

_ENGINE_BRIDGES = "sextant-dk"
_SLIRP_SUBNET = IPv4Network("10.0.2.0/24")
_PACKAGES = {"slirp4netns": "slirp4netns", "ip": "iproute2"}


def slirp_settings(
    configured: Sequence[ConfiguredServer], closed_ranges: Sequence[str], opened: Sequence[str] = ()
) -> JSONObject:
    """Return the settings of a network that reaches neither this machine nor the cluster's ``closed_ranges``.

    The exceptions are the ports of the ``configured`` servers, and all ports of the addresses ``opened``.
    """
    own = _local_ranges()
    closed = [*map(IPv4Network, closed_ranges), *_engine_subnets(), *own]
    servers = [*_within(closed, configured, own), *on_loopback(configured)]
    forwarded = {(server.address, server.port): server for server in servers if server.address not in opened}
    return {
        "slirp": find_program("slirp4netns"),
        "ip": find_program("ip"),
        "closed": [str(one) for one in closed if not (one.is_loopback or one.subnet_of(_SLIRP_SUBNET))],
        "open": list(opened),
        "servers": list(map(tuple, forwarded.values())),
    }


def remedy_for(cause: str) -> str:
    """Return what to do about the ``cause`` for which the network cannot be made."""
    package = _PACKAGES.get(cause.removesuffix(" is not installed"))
    return f"run '{install_hint(package)}'" if package else "correct that"


def machine_address(closed_ranges: Sequence[str]) -> str:
    """Return an address at which steps reach this machine: if possible the engine's, which has the published ports."""
    closed = list(map(IPv4Network, closed_ranges))
    addresses = [one.network_address for one in _local_ranges() if one.num_addresses == 1 and not one.is_loopback]
    usable = [address for address in addresses if not any(address in one for one in closed)]
    bridges = _engine_subnets()
    gateways = [address for address in usable if any(address in one for one in bridges)]
    if not usable:
        raise BuildError(f"{HOST_GATEWAY} has no address, as this machine has none but its loopback's")
    return str(min(gateways or usable))


def _within(
    closed: Sequence[IPv4Network], configured: Sequence[ConfiguredServer], own: Sequence[IPv4Network]
) -> Iterator[LoopbackServer]:
    """Yield the servers that have an address in a ``closed`` range. ``own`` are the ranges of this machine."""
    for host, port, source in configured:
        for address in addresses_of(host):
            if any(address in one for one in closed):
                is_own = any(address in one for one in own)  # no other machine can be called from loopback
                yield LoopbackServer(str(address), port, (str(address),), source if is_own else "")


def _local_ranges() -> list[IPv4Network]:
    """Return the addresses at which this machine answers."""
    ranges = set()
    table = Path("/proc/thread-self/net/fib_trie").read_text()
    for address, routes in re.findall(r"\|-- (\S+)\n((?: +/.*\n)+)", table):
        ranges |= {IPv4Network(f"{address}/{length}") for length in re.findall(r"/(\d+) host LOCAL", routes)}
    return sorted(one for one in ranges if one.prefixlen)  # a transparent proxy's table makes every address local


def _engine_subnets() -> list[IPv4Network]:
    """Return the subnets of the Docker networks that the cluster has on this machine."""
    subnets = []
    for line in Path("/proc/thread-self/net/route").read_text().splitlines():
        interface, destination, *_, mask = line.split()[:8]
        if interface.startswith(_ENGINE_BRIDGES):
            address, netmask = (IPv4Address(socket.ntohl(int(word, 16))) for word in (destination, mask))
            subnets.append(IPv4Network(f"{address}/{netmask}"))
    return subnets
