"""The IP families of addresses and ranges, under the names that the API gives them."""

from ipaddress import IPv4Network, IPv6Network, ip_network

IPV4, IPV6 = FAMILIES = ("IPv4", "IPv6")
type Network = IPv4Network | IPv6Network


def family_of(address_or_range: str | Network) -> str:
    return IPV6 if ":" in str(address_or_range) else IPV4


def parse_ranges(text: str) -> list[Network]:
    """Parse a flag's value: one CIDR, or one of each family with a comma between them. Raises ValueError."""
    ranges = [ip_network(item.strip(), strict=False) for item in text.split(",")]
    if len(ranges) > len(FAMILIES):
        raise ValueError("must not contain more than two entries")
    if len(ranges) > len({network.version for network in ranges}):
        raise ValueError("the two ranges must be of different IP family")
    return ranges
