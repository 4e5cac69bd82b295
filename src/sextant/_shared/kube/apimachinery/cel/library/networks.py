"""The CEL IP address and CIDR libraries: ``ip('10.0.0.1')``, ``cidr('10.0.0.0/8')``."""

import ipaddress
import math
from typing import Final

from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library.standard import rewriting_cost, text_cost
from sextant._shared.kube.apimachinery.cel.values import EvaluationError

NETWORKS: Final = Library()
define = NETWORKS.define
type Address = ipaddress.IPv4Address | ipaddress.IPv6Address
IP_KIND: Final = "net.IP"
CIDR_KIND: Final = "net.CIDR"


class IPValue:
    """The CEL value of an IP address."""

    __slots__ = ("address",)
    cel_type = IP_KIND

    def __init__(self, address: Address) -> None:
        self.address = address

    def __eq__(self, other: object) -> bool:
        return isinstance(other, IPValue) and self.address == other.address

    def __hash__(self) -> int:
        return hash(self.address)

    def cel_text(self) -> str:
        return str(self.address)


class CIDRValue:
    """The CEL value of a CIDR: an IP address and a prefix length."""

    __slots__ = ("interface",)
    cel_type = CIDR_KIND

    def __init__(self, interface: ipaddress.IPv4Interface | ipaddress.IPv6Interface) -> None:
        self.interface = interface

    def __eq__(self, other: object) -> bool:
        return isinstance(other, CIDRValue) and self.interface == other.interface

    def __hash__(self) -> int:
        return hash(self.interface)

    def cel_text(self) -> str:
        return str(self.interface)


def _address(text: str) -> Address:
    try:
        found = ipaddress.ip_address(text)
    except ValueError as error:
        raise EvaluationError(f'IP Address "{text}" parse error during conversion from string: {error}') from error
    if "%" in text:
        raise EvaluationError(f'IP address "{text}" with zone value is not allowed')
    if isinstance(found, ipaddress.IPv6Address) and found.ipv4_mapped is not None:
        raise EvaluationError(f'IPv4-mapped IPv6 address "{text}" is not allowed')
    return found


def _network(text: str) -> CIDRValue:
    address, slash, length = text.partition("/")
    found = _address(address)
    if not slash or not length.isdecimal() or int(length) > found.max_prefixlen or str(int(length)) != length:
        raise EvaluationError(f'network address parse error during conversion from string: invalid CIDR "{text}"')
    return CIDRValue(ipaddress.ip_interface(f"{found}/{length}"))


@define(f"ip(string) {IP_KIND}", cost=text_cost)
def ip(text: str) -> IPValue:
    return IPValue(_address(text))


@define("isIP(string) bool", cost=text_cost)
def is_ip(text: str) -> bool:
    try:
        _address(text)
    except EvaluationError:
        return False
    return True


@define("ip.isCanonical(string) bool", cost=rewriting_cost)
def is_canonical(text: str) -> bool:
    return str(_address(text)) == text


@define(f"({IP_KIND}).family() int")
def family(one: IPValue) -> int:
    return one.address.version


@define(f"({IP_KIND}).isUnspecified() bool")
def is_unspecified(one: IPValue) -> bool:
    return one.address.is_unspecified


@define(f"({IP_KIND}).isLoopback() bool")
def is_loopback(one: IPValue) -> bool:
    return one.address.is_loopback


@define(f"({IP_KIND}).isLinkLocalMulticast() bool")
def is_link_local_multicast(one: IPValue) -> bool:
    if isinstance(one.address, ipaddress.IPv4Address):
        return one.address in ipaddress.ip_network("224.0.0.0/24")
    return one.address.packed[0] == 0xFF and one.address.packed[1] & 0x0F == 0x02


@define(f"({IP_KIND}).isLinkLocalUnicast() bool")
def is_link_local_unicast(one: IPValue) -> bool:
    return one.address.is_link_local


@define(f"({IP_KIND}).isGlobalUnicast() bool")
def is_global_unicast(one: IPValue) -> bool:
    """Whether the address is global unicast. As in Go, private addresses are."""
    address = one.address
    is_broadcast = address == ipaddress.IPv4Address("255.255.255.255")
    return not (
        is_broadcast or address.is_unspecified or address.is_loopback or address.is_multicast or address.is_link_local
    )


@define(f"cidr(string) {CIDR_KIND}", cost=text_cost)
def cidr(text: str) -> CIDRValue:
    return _network(text)


@define("isCIDR(string) bool", cost=text_cost)
def is_cidr(text: str) -> bool:
    try:
        _network(text)
    except EvaluationError:
        return False
    return True


def _address_test_cost(network: CIDRValue, other: object) -> int:
    """Return the cost of comparing two prefixes, at a tenth for each byte, and of parsing ``other``."""
    return math.ceil(2 * _prefix_bytes(network) / 10) + (text_cost(other) if isinstance(other, str) else 0)


def _range_test_cost(network: CIDRValue, other: object) -> int:
    return _address_test_cost(network, other) + math.ceil(_prefix_bytes(network) / 10) + 1


def _prefix_bytes(network: CIDRValue) -> int:
    return math.ceil(network.interface.network.prefixlen / 8)


@define(f"({CIDR_KIND}).containsIP({IP_KIND}) bool", f"({CIDR_KIND}).containsIP(string) bool", cost=_address_test_cost)
def contains_ip(one: CIDRValue, other: IPValue | str) -> bool:
    address = _address(other) if isinstance(other, str) else other.address
    return address.version == one.interface.version and address in one.interface.network


@define(
    f"({CIDR_KIND}).containsCIDR({CIDR_KIND}) bool", f"({CIDR_KIND}).containsCIDR(string) bool", cost=_range_test_cost
)
def contains_cidr(one: CIDRValue, other: CIDRValue | str) -> bool:
    inner = (_network(other) if isinstance(other, str) else other).interface
    outer = one.interface.network
    return inner.version == outer.version and inner.network.prefixlen >= outer.prefixlen and inner.ip in outer


@define(f"({CIDR_KIND}).ip() {IP_KIND}")
def address_of(one: CIDRValue) -> IPValue:
    return IPValue(one.interface.ip)


@define(f"({CIDR_KIND}).masked() {CIDR_KIND}")
def masked(one: CIDRValue) -> CIDRValue:
    return CIDRValue(ipaddress.ip_interface(str(one.interface.network)))


@define(f"({CIDR_KIND}).prefixLength() int")
def prefix_length(one: CIDRValue) -> int:
    return one.interface.network.prefixlen
