"""Sockets for a rootless node's pod network, to which the host has no route.

A socket stays in the network namespace in which it was opened, whichever process uses it. A broker answers each
connection to its Unix socket with one byte and a new, unconnected TCP socket of the node's namespace (``SCM_RIGHTS``).
The receiver connects it as usual. No data passes the broker, so connections outlast it.
"""

import asyncio
import errno
import os
import socket
import sys
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, ip_address
from pathlib import Path

from sextant._shared.foundation.platform.loop import readable
from sextant._shared.foundation.unix_sockets import short_address

POD_NETWORK_VARIABLE = "SEXTANT_POD_NETWORK"
"""``CIDR[,CIDR...]=SOCKET``: the ranges that this process dials only with sockets from the broker at ``SOCKET``."""
DOCKER_NETWORK_VARIABLE = "SEXTANT_DOCKER_NETWORK"
"""The same for the subnets of Docker's engine. It counts only together with the other."""
ANSWER_SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class PodRoute:
    """A pod's or a Service's address, and the broker whose sockets reach it."""

    address: str
    broker: Path

    async def open_socket(self) -> socket.socket:
        """Return an unconnected socket in the pod network, or raise ``OSError``."""
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                return await receive_socket(self.broker)
        except OSError as error:
            cause = f"the node's listeners give no socket for {self.address}: {error.strerror or 'no answer'}"
            raise OSError(errno.ENETUNREACH, f"the rootless pod network is unreachable: {cause}") from error


def pod_route(address: str) -> PodRoute | None:
    """Return the route to an IP address in a rootless pod network, or None for any other address."""
    setting = os.environ.get(POD_NETWORK_VARIABLE)
    if not setting:
        return None
    parsed = ip_address(address)
    ipv4 = parsed if isinstance(parsed, IPv4Address) else parsed.ipv4_mapped
    for ranges, broker in map(_parse, filter(None, (setting, os.environ.get(DOCKER_NETWORK_VARIABLE)))):
        if ipv4 is not None and any(ipv4 in network for network in ranges):
            return PodRoute(str(ipv4), broker)
    return None


@lru_cache(maxsize=2)
def _parse(setting: str) -> tuple[tuple[IPv4Network, ...], Path]:
    ranges, _, broker = setting.partition("=")
    invalid = OSError(errno.EINVAL, f"{POD_NETWORK_VARIABLE}={setting} is not CIDR[,CIDR...]=SOCKET")
    if not broker:
        raise invalid
    try:
        return tuple(map(IPv4Network, ranges.split(","))), Path(broker)
    except ValueError as error:
        raise invalid from error


async def receive_socket(broker: Path) -> socket.socket:
    if sys.platform != "linux":
        raise OSError(errno.ENOSYS, "a pod network needs Linux")
    with socket.socket(socket.AF_UNIX) as channel:
        channel.setblocking(False)
        with short_address(broker) as address:
            channel.connect(address)  # a Unix socket connects or fails at once
        await readable(channel)
        descriptors = socket.recv_fds(channel, 1, 1)[1]
    if not descriptors:
        raise ConnectionError(errno.ECONNRESET, "see node-listeners.log")
    os.set_inheritable(descriptors[0], False)
    return socket.socket(fileno=descriptors[0])
