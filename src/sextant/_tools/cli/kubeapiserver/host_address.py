"""Finds the address of the interface with the default route. Upstream counterpart: ``ChooseHostInterface``."""

import socket
import sys
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Final

_TABLES: Final = Path("/proc/net")
_SIOCGIFADDR: Final = 0x8915
_IFREQ_BYTES: Final = 40
_IFREQ_ADDRESS: Final = slice(20, 24)


def host_address(version: int) -> IPv4Address | IPv6Address | None:
    """Return the host's address in that version of IP; None without a default route, or outside Linux."""
    found: Iterator[IPv4Address | IPv6Address] = _ipv4() if version == 4 else _ipv6()
    return next((address for address in found if not (address.is_loopback or address.is_link_local)), None)


def _ipv4() -> Iterator[IPv4Address]:
    if sys.platform != "linux":
        return
    import fcntl

    for link, destination, _gateway, _flags, _references, _uses, _metric, mask, *_ in _rows("route"):
        if destination == mask == "00000000":
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as handle:
                try:
                    reply = fcntl.ioctl(handle, _SIOCGIFADDR, link.encode().ljust(_IFREQ_BYTES, b"\0"))
                except OSError:
                    continue  # the link has no address
            yield IPv4Address(reply[_IFREQ_ADDRESS])


def _ipv6() -> Iterator[IPv6Address]:
    for _destination, prefix_length, *_, link in _rows("ipv6_route"):
        if prefix_length == "00":
            yield from (IPv6Address(int(address, 16)) for address, *_, owner in _rows("if_inet6") if owner == link)


def _rows(table: str) -> list[list[str]]:
    file = _TABLES / table
    return [line.split() for line in file.read_text().splitlines()] if file.exists() else []
