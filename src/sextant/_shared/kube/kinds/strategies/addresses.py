"""Validation of IP addresses and CIDR blocks, with upstream's strict rules and its warnings.

Lists have thousands of addresses, so the C library parses them: ``ipaddress`` takes ten times as long.
"""

import re
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface, ip_interface
from socket import AF_INET, AF_INET6, inet_ntop, inet_pton

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path

type Block = tuple[bytes, int]
"""A packed address and a prefix length."""

_LEADING_ZEROS = re.compile(r"(?<![0-9a-fA-F])0+(?=[0-9])")
_IPV4_BYTES = 4
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
_PREFIX_LENGTHS = {str(length): length for length in range(129)}


def _packed(text: str) -> bytes | None:
    try:
        return None if "%" in text else inet_pton(AF_INET6 if ":" in text else AF_INET, text)
    except OSError, ValueError:
        return None


def _canonical(address: bytes) -> str:
    if len(address) == _IPV4_BYTES:
        return inet_ntop(AF_INET, address)
    text = inet_ntop(AF_INET6, address)
    return str(IPv6Address(address)) if "." in text else text  # C also writes ::102:304 with dots


def _canonical_block(block: Block) -> str:
    return f"{_canonical(block[0])}/{block[1]}"


def packed_ip(text: str) -> bytes | None:
    """Return an address's 4 or 16 bytes, even if it has leading zeros; None if it is no address."""
    return _packed(text) or (None if ":" in text else _packed(_LEADING_ZEROS.sub("", text)))


def parse_ip(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an address, even one with leading zeros; None if it is none."""
    if (address := packed_ip(text)) is None:
        return None
    return IPv4Address(address) if len(address) == _IPV4_BYTES else IPv6Address(address)


def parse_block(text: str) -> Block | None:
    """Parse an address with a prefix length, even one with leading zeros or host bits; None if it is none."""
    start, _, end = text.partition("/")
    address, length = _packed(start), _PREFIX_LENGTHS.get(end)
    if address is None or length is None:
        stripped = _LEADING_ZEROS.sub("", text)
        return None if stripped == text else parse_block(stripped)
    return (address, length) if length <= 8 * len(address) else None


def parse_cidr(text: str) -> IPv4Interface | IPv6Interface | None:
    """Like ``parse_block``, for a caller that computes with the result."""
    block = parse_block(text)
    return ip_interface(block) if block else None


def is_strict_subset(inner: Block, outer: Block) -> bool:
    (address, length), (network, network_length) = inner, outer
    if len(address) != len(network) or length <= network_length:
        return False
    return not (int.from_bytes(address) ^ int.from_bytes(network)) >> (8 * len(network) - network_length)


def check_ip(text: str, path: Path) -> list[FieldError]:
    address = packed_ip(text)
    if address is None:
        return [field.invalid(path, text, "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)")]
    if len(address) == _IPV4_BYTES and _has_leading_zeros(text):
        return [field.invalid(path, text, "must not have leading 0s")]
    if address.startswith(_IPV4_MAPPED):
        return [field.invalid(path, text, "must not be an IPv4-mapped IPv6 address")]
    return []


def _has_leading_zeros(text: str) -> bool:
    return _LEADING_ZEROS.search(text) is not None


def check_cidr(text: str, path: Path) -> list[FieldError]:
    return check_block(parse_block(text), text, path)


def check_block(block: Block | None, text: str, path: Path) -> list[FieldError]:
    """Like ``check_cidr``, for a caller that has parsed ``text`` into ``block``."""
    if block is None:
        return [field.invalid(path, text, "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)")]
    address, length = block
    if _has_leading_zeros(text if len(address) == _IPV4_BYTES else text.partition("/")[2]):
        problem = "must not have leading 0s in IP or prefix length"
    elif address.startswith(_IPV4_MAPPED):
        problem = "must not have an IPv4-mapped IPv6 address"
    elif int.from_bytes(address) % (1 << 8 * len(address) - length):
        problem = "must not have bits set beyond the prefix length"
    else:
        return []
    return [field.invalid(path, text, problem)]


def check_canonical_ip(text: str, path: Path) -> list[FieldError]:
    address = packed_ip(text)
    errors = check_ip(text, path)
    return errors if errors or address is None else _check_canonical(text, _canonical(address), path)


def check_canonical_cidr(text: str, path: Path) -> list[FieldError]:
    block = parse_block(text)
    errors = check_block(block, text, path)
    return errors if errors or block is None else _check_canonical(text, _canonical_block(block), path)


def check_interface_address(text: str, path: Path) -> list[FieldError]:
    if (block := parse_block(text)) is None:
        return [field.invalid(path, text, "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)")]
    return _check_canonical(text, _canonical_block(block), path)


def _check_canonical(text: str, canonical: str, path: Path) -> list[FieldError]:
    return [] if text == canonical else [field.invalid(path, text, f"must be in canonical form ({quote(canonical)})")]


def repeats_family(texts: list[str]) -> bool:
    """Whether the addresses or blocks are more than one of each IP family."""
    return len(texts) > len({":" in text for text in texts})


def ip_warnings(text: str, path: object) -> list[str]:
    if (address := packed_ip(text)) is None:
        return []
    canonical = _canonical(address.removeprefix(_IPV4_MAPPED))
    if canonical == text:
        return []
    if ":" in canonical:
        return [f"{path}: IPv6 address {quote(text)} should be in RFC 5952 canonical format ({quote(canonical)})"]
    return [f"{path}: non-standard IP address {quote(text)} is invalid: use {quote(canonical)}"]


def cidr_warnings(text: str, path: object) -> list[str]:
    block = parse_block(text) if ":" in text else None
    if block is None or (canonical := _canonical_block(block)) == text:
        return []
    return [f"{path}: IPv6 CIDR value {quote(text)} should be in RFC 5952 canonical format ({quote(canonical)})"]
