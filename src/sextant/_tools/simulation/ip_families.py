"""The IP families of a simulated cluster.

Nodes and pods are numbered in IPv4. The IPv6 address of each is its IPv4 address behind a fixed prefix, so one
allocation serves both families, and a cluster shows the families that its API server has Service ranges for.
"""

from collections.abc import Sequence
from dataclasses import replace
from ipaddress import IPv4Address, IPv6Network

from sextant._shared.foundation.config import ConfigError
from sextant._shared.kube.kinds.ip_families import FAMILIES, IPV4, IPV6, Network
from sextant._systems.kubernetes.apiserver.objects.allocators import ServiceRanges

IPV6_NETWORK = IPv6Network("fd00:10:244::/96")
_SERVICE_NETWORKS: dict[str, Network] = {IPV4: ServiceRanges().cluster_ips, IPV6: IPv6Network("fd00:10:96::/112")}


def parse_families(given: Sequence[str]) -> tuple[str, ...]:
    """Accept the families in any letter case, as a list or with commas between them."""
    names = given.split(",") if isinstance(given, str) else given
    known = {family.lower(): family for family in FAMILIES}
    families = tuple(known.get(str(name).strip().lower(), "") for name in names)
    if "" in families or len(set(families)) < len(families):
        raise ConfigError(f"the IP families must be 'IPv4', 'IPv6', 'IPv4,IPv6' or 'IPv6,IPv4', not {given!r}")
    return families


def with_families(ranges: ServiceRanges, families: Sequence[str]) -> ServiceRanges:
    """Return ranges of exactly these families. One that ``ranges`` lacks gets a default."""
    known = _SERVICE_NETWORKS | ranges.by_family()
    primary, *secondary = (known[family] for family in families)
    return replace(ranges, cluster_ips=primary, secondary_cluster_ips=secondary[0] if secondary else None)


def in_families(ipv4: str, families: Sequence[str]) -> list[str]:
    """Return the address or CIDR that corresponds to ``ipv4`` in each of the families."""
    return [ipv4 if family == IPV4 else _ipv6(ipv4) for family in families]


def _ipv6(ipv4: str) -> str:
    address, _, prefix_length = ipv4.partition("/")
    suffix = f"/{IPV6_NETWORK.prefixlen + int(prefix_length)}" if prefix_length else ""
    return f"{IPV6_NETWORK[int(IPv4Address(address))]}{suffix}"
