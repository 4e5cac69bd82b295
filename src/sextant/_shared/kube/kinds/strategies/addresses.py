"""Validation of IP addresses and CIDR blocks, with upstream's strict rules and its warnings."""

import re
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface, ip_address, ip_interface

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path

_LEADING_ZEROS = re.compile(r"(?<![0-9a-fA-F])0+(?=[0-9])")
_CIDR = re.compile(r"[0-9a-fA-F:.]+/[0-9]+")
_OCTET = r"(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_PLAIN_IPV4 = re.compile(r"\.".join([_OCTET] * 4))
"""An address in its only valid form. Lists have thousands, and ``ipaddress`` takes ten times as long for one."""
_PLAIN_IPV4_CIDR = re.compile(_PLAIN_IPV4.pattern + r"/(3[0-2]|[12]?[0-9])")


def is_plain_ipv4(text: str) -> bool:
    return _PLAIN_IPV4.fullmatch(text) is not None


def _is_plain_ipv4_network(text: str) -> bool:
    if not (found := _PLAIN_IPV4_CIDR.fullmatch(text)):
        return False
    *octets, length = map(int, found.groups())
    return int.from_bytes(octets) % (1 << 32 - length) == 0


def parse_ip(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an address, even one with leading zeros; None if it is none."""
    try:
        return None if "%" in text else ip_address(text if ":" in text else _LEADING_ZEROS.sub("", text))
    except ValueError:
        return None


def parse_cidr(text: str) -> IPv4Interface | IPv6Interface | None:
    """Parse an address with a prefix length, even one with leading zeros or host bits; None if it is none."""
    try:
        return ip_interface(_LEADING_ZEROS.sub("", text)) if _CIDR.fullmatch(text) else None
    except ValueError:
        return None


def check_ip(text: str, path: Path) -> list[FieldError]:
    if is_plain_ipv4(text):
        return []
    address = parse_ip(text)
    if address is None:
        return [field.invalid(path, text, "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)")]
    if isinstance(address, IPv4Address):
        return [field.invalid(path, text, "must not have leading 0s")] if _LEADING_ZEROS.search(text) else []
    return [field.invalid(path, text, "must not be an IPv4-mapped IPv6 address")] if address.ipv4_mapped else []


def check_cidr(text: str, path: Path) -> list[FieldError]:
    if _is_plain_ipv4_network(text):
        return []
    block = parse_cidr(text)
    if block is None:
        problem = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
    elif _LEADING_ZEROS.search(text if block.version == 4 else text.partition("/")[2]):
        problem = "must not have leading 0s in IP or prefix length"
    elif isinstance(block, IPv6Interface) and block.ipv4_mapped:
        problem = "must not have an IPv4-mapped IPv6 address"
    elif block.ip != block.network.network_address:
        problem = "must not have bits set beyond the prefix length"
    else:
        return []
    return [field.invalid(path, text, problem)]


def check_canonical_ip(text: str, path: Path) -> list[FieldError]:
    return check_ip(text, path) or _check_canonical(text, str(parse_ip(text)), path)


def check_canonical_cidr(text: str, path: Path) -> list[FieldError]:
    return check_cidr(text, path) or _check_canonical(text, str(parse_cidr(text)), path)


def check_interface_address(text: str, path: Path) -> list[FieldError]:
    if (address := parse_cidr(text)) is None:
        return [field.invalid(path, text, "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)")]
    return _check_canonical(text, str(address), path)


def _check_canonical(text: str, canonical: str, path: Path) -> list[FieldError]:
    return [] if text == canonical else [field.invalid(path, text, f"must be in canonical form ({quote(canonical)})")]


def repeats_family(texts: list[str]) -> bool:
    """Whether the addresses or blocks are more than one of each IP family."""
    return len(texts) > len({":" in text for text in texts})


def ip_warnings(text: str, path: object) -> list[str]:
    if is_plain_ipv4(text):
        return []
    address = parse_ip(text)
    if isinstance(address, IPv6Address) and not address.ipv4_mapped:
        problem = f"IPv6 address {quote(text)} should be in RFC 5952 canonical format ({quote(str(address))})"
    else:
        address = address.ipv4_mapped if isinstance(address, IPv6Address) else address
        problem = f"non-standard IP address {quote(text)} is invalid: use {quote(str(address))}"
    return [] if address is None or str(address) == text else [f"{path}: {problem}"]


def cidr_warnings(text: str, path: object) -> list[str]:
    block = parse_cidr(text) if ":" in text else None
    if block is None or str(block) == text:
        return []
    return [f"{path}: IPv6 CIDR value {quote(text)} should be in RFC 5952 canonical format ({quote(str(block))})"]
