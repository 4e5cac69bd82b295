"""The subnets of networks, and the addresses in them. Upstream counterpart: libnetwork's default IPAM driver."""

from collections.abc import Collection, Iterator
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, ip_address, ip_interface

import msgspec

from sextant._shared.kube.kinds.docker_networks import DEFAULT_RANGE
from sextant._systems.containers.docker.errors import NotFoundError, UnavailableError
from sextant._systems.containers.docker.model.decoding import Body

_DEFAULT_RANGES = (DEFAULT_RANGE, "172.16.0.0/16", "198.18.0.0/15")
"""Docker's own begin at 172.17.0.0 and 192.168.0.0, so a real Docker on the machine keeps all of its ranges."""
_DEFAULT_PREFIX = 20


class Pool(Body, omit_defaults=True):
    """An entry of ``IPAM.Config``. The properties need one without ``problems``."""

    subnet: str = ""
    ip_range: str = msgspec.field(default="", name="IPRange")
    gateway: str = ""
    auxiliary_addresses: dict[str, str] = msgspec.field(default_factory=dict)

    @property
    def cidr(self) -> IPv4Network:
        return IPv4Network(self.subnet)

    @property
    def bridge_address(self) -> IPv4Interface:
        return IPv4Interface((self.gateway or next(self.addresses()), self.cidr.prefixlen))

    @property
    def reserved(self) -> set[str]:
        return {str(self.bridge_address.ip), *self.auxiliary_addresses.values(), *self._edges()}

    def has(self, address: str) -> bool:
        return ip_version(address) == 4 and IPv4Address(address) in self.cidr

    def addresses(self) -> Iterator[str]:
        """Yield the addresses that are given out unasked, the lowest first."""
        edges = self._edges()
        return (address for address in map(str, IPv4Network(self.ip_range or self.subnet)) if address not in edges)

    def _edges(self) -> set[str]:
        cidr = self.cidr
        return {str(cidr.network_address), str(cidr.broadcast_address)} if cidr.num_addresses > 2 else set()

    def problems(self) -> list[str]:
        if problem := _cidr_problem(self.subnet):
            return [f"invalid subnet {self.subnet}: {problem}"]
        found = {
            f"ip-range {self.ip_range}": self.ip_range and self._range_problem(),
            f"gateway {self.gateway}": self.gateway and self._address_problem(self.gateway),
        }
        for name, address in self.auxiliary_addresses.items():
            found[f"auxiliary address {name}"] = self._address_problem(address)
        return [f"invalid {subject}: {problem}" for subject, problem in found.items() if problem]

    def _range_problem(self) -> str:
        if problem := _cidr_problem(self.ip_range):
            return problem
        if ":" in self.ip_range or not IPv4Network(self.ip_range).subnet_of(self.cidr):
            return f"parent subnet {self.subnet} doesn't contain ip-range"
        return "" if any(self.addresses()) else "it has no usable address"

    def _address_problem(self, address: str) -> str:
        if not ip_version(address):
            return "invalid address"
        is_usable = self.has(address) and address not in self._edges()
        return "" if is_usable else f"parent subnet {self.subnet} doesn't contain this address"


def _cidr_problem(text: str) -> str:
    try:
        parsed = ip_interface(text)
    except ValueError:
        return "invalid CIDR block notation"
    if not text.partition("/")[2].isdigit():
        return "invalid CIDR block notation"
    return "" if parsed.ip == parsed.network.network_address else f"it should be {parsed.network}"


def ip_version(text: str) -> int:
    """Return 4 or 6 for an address, and 0 for any other text."""
    try:
        return ip_address(text).version
    except ValueError:
        return 0


def default_pool(taken: Collection[IPv4Network]) -> Pool:
    """Return the first of the default subnets that overlaps none of ``taken``."""
    for cidr in map(IPv4Network, _DEFAULT_RANGES):
        for subnet in cidr.subnets(new_prefix=_DEFAULT_PREFIX):
            if not any(map(subnet.overlaps, taken)):
                return Pool(subnet=str(subnet), gateway=str(subnet[1]))
    raise NotFoundError(
        "could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the network"
    )


def free_address(pool: Pool, in_use: set[str], kept: set[str]) -> str:
    """Return the lowest free address. Those that are ``kept`` for stopped containers are given out last."""
    taken = in_use | pool.reserved
    for avoided in (taken | kept, taken):
        for address in pool.addresses():
            if address not in avoided:
                return address
    raise UnavailableError("no available IPv4 addresses on this network's address pools")
