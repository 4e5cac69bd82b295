"""Addresses and blocks of both families are parsed and written as ``ipaddress`` does it."""

import ipaddress
import random

import pytest

from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.kinds.strategies import addresses
from sextant._shared.kube.kinds.strategies.checks import endpoint_ip

PATH = Path("ip")


def random_address(rng):
    if rng.random() < 0.3:
        return ipaddress.IPv4Address(bytes(rng.choice([0, 1, 127, 169, 224, 254]) for _ in range(4)))
    groups = [rng.choice([0, 0, 0, 1, 0xFE80, 0xFEBF, 0xFEC0, 0xFF02]) for _ in range(8)]
    return ipaddress.IPv6Address(b"".join(group.to_bytes(2) for group in groups))


def test_canonical_forms_and_host_local_addresses():
    rng = random.Random(0)
    for address in (random_address(rng) for _ in range(3000)):
        assert addresses.parse_ip(address.exploded) == address
        assert addresses.check_canonical_ip(str(address), PATH) == []
        assert bool(addresses.ip_warnings(address.exploded, PATH)) == (address.exploded != str(address))
        is_multicast = str(address).startswith(("224.0.0.", "ff02:"))
        is_local = address.is_unspecified or address.is_loopback or address.is_link_local or is_multicast
        assert bool(endpoint_ip(str(address), PATH)) == is_local


def test_host_bits_and_strict_subsets():
    rng = random.Random(0)
    for _ in range(3000):
        inner, outer = (
            ipaddress.ip_interface((one.packed, rng.choice([0, 1, 8, 16, one.max_prefixlen])))
            for one in (random_address(rng), random_address(rng))
        )
        assert addresses.parse_cidr(str(inner)) == inner
        assert bool(addresses.check_cidr(str(inner), PATH)) == (inner.ip != inner.network.network_address)
        is_subset = inner.ip in outer.network and inner.network.prefixlen > outer.network.prefixlen
        assert addresses.is_strict_subset(*(addresses.parse_block(str(one)) for one in (inner, outer))) == is_subset


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        *((text, "valid CIDR") for text in ("", "10.0.0.0", "10.0.0.0/33", "::/129", "10.0.0.0/+8", "10.0/16")),
        *((text, "valid CIDR") for text in ("fe80::%eth0/64", "10.0.0.0\0/8", "\ud800/8", "10.0.0.0/8/8", "::/\u0661")),
        *((text, "leading 0s") for text in ("010.0.0.0/8", "10.0.0.0/08", "fd00::/064")),
        ("::ffff:10.0.0.0/104", "IPv4-mapped"),
    ],
)
def test_invalid_blocks(text, problem):
    (error,) = addresses.check_cidr(text, PATH)
    assert problem in error.detail
