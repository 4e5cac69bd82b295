"""The OTTL converters that compute hashes."""

import base64
import hashlib
import ipaddress
import struct
from typing import Final

import mmh3
import xxhash

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.signature import INT, STRING, Functions, declare

HASHES: Final[Functions] = {}
_PROTOCOLS: Final = {"TCP": 6, "UDP": 17, "ICMP": 1, "ICMP6": 58, "ICMPV6": 58, "SCTP": 132, "RSVP": 46}
_FNV_PRIME: Final = 0x100000001B3
_FNV_START: Final = 0xCBF29CE484222325
_VALUE: Final = ("value", STRING)


@declare(HASHES, "MD5", _VALUE)
def md5(value: str) -> str:
    return hashlib.md5(value.encode(), usedforsecurity=False).hexdigest()


@declare(HASHES, "SHA1", _VALUE)
def sha1(value: str) -> str:
    return hashlib.sha1(value.encode(), usedforsecurity=False).hexdigest()


@declare(HASHES, "SHA256", _VALUE)
def sha256(value: str) -> str:
    return hashlib.sha256(value.encode()).hexdigest()


@declare(HASHES, "SHA512", _VALUE)
def sha512(value: str) -> str:
    return hashlib.sha512(value.encode()).hexdigest()


@declare(HASHES, "FNV", _VALUE)
def fnv(value: str) -> int:
    """OTTL's ``FNV``: the 64-bit FNV-1a hash, as a signed integer."""
    digest = _FNV_START
    for byte in value.encode():
        digest = (digest ^ byte) * _FNV_PRIME & (1 << 64) - 1
    return digest - (1 << 64) if digest >> 63 else digest


def murmur32(data: bytes) -> int:
    return mmh3.hash(data, signed=False)


def murmur128(data: bytes) -> tuple[int, int]:
    return mmh3.hash64(data, signed=False)


def xxh3_64(data: bytes) -> int:
    return xxhash.xxh3_64_intdigest(data)


def xxh3_128(data: bytes) -> int:
    return xxhash.xxh3_128_intdigest(data)


@declare(HASHES, "Murmur3Hash", _VALUE)
def murmur3_hash(value: str) -> str:
    return murmur32(value.encode()).to_bytes(4, "little").hex()


@declare(HASHES, "Murmur3Hash128", _VALUE)
def murmur3_hash128(value: str) -> str:
    first, second = murmur128(value.encode())
    return struct.pack("<QQ", first, second).hex()


@declare(HASHES, "XXH3", _VALUE)
def xxh3(value: str) -> str:
    return f"{xxh3_64(value.encode()):016x}"


@declare(HASHES, "XXH128", _VALUE)
def xxh128(value: str) -> str:
    return f"{xxh3_128(value.encode()):032x}"


def _address(text: str, what: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    try:
        return ipaddress.ip_address(text)
    except ValueError as error:
        raise EvalError(f"invalid {what} IP: {text}") from error


def _port(number: int, what: str) -> int:
    if not 0 <= number <= 0xFFFF:
        raise EvalError(f"{what} must be between 0 and 65535, but got {number}")
    return number


@declare(
    HASHES,
    "CommunityID",
    ("source_ip", STRING),
    ("source_port", INT),
    ("destination_ip", STRING),
    ("destination_port", INT),
    ("protocol", STRING, "TCP"),
    ("seed", INT, 0),
)
def community_id(
    source_ip: str, source_port: int, destination_ip: str, destination_port: int, protocol: str, seed: int
) -> str:
    """OTTL's ``CommunityID``: the hash of a network flow, which is the same for both directions."""
    if protocol.upper() not in _PROTOCOLS:
        raise EvalError(f"unsupported protocol: {protocol.upper()}")
    ends = [
        (_address(source_ip, "source"), _port(source_port, "source port")),
        (_address(destination_ip, "destination"), _port(destination_port, "destination port")),
    ]
    ends.sort(key=lambda end: (end[0].version, int(end[0]), end[1]))
    (first, first_port), (second, second_port) = ends
    head = struct.pack(">H", _port(seed, "seed")) + first.packed + second.packed
    flow = head + struct.pack(">BxHH", _PROTOCOLS[protocol.upper()], first_port, second_port)
    return "1:" + base64.b64encode(hashlib.sha1(flow, usedforsecurity=False).digest()).decode()
