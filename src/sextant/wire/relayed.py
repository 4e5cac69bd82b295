"""Loopback source addresses that tell a server on the host which pod a relayed connection comes from.

A rootless node's pods are in a network of their own, and a relay connects to the host's loopback for them. It does so
from the address in 127.128.0.0/9 that ends in the same 23 bits as the pod's.
"""

from ipaddress import IPv4Address, IPv4Network
from typing import Final

RELAY_SOURCES: Final = IPv4Network("127.128.0.0/9")
_LOW_BITS: Final = int(RELAY_SOURCES.hostmask)


def relay_source(pod_address: str) -> str:
    """Return the loopback address from which a pod's connections are relayed."""
    return str(RELAY_SOURCES[int(IPv4Address(pod_address)) & _LOW_BITS])


def relayed_pod(source: IPv4Address, pod_network: IPv4Network) -> IPv4Address:
    """Return the pod's address for a ``source`` in ``RELAY_SOURCES``."""
    return IPv4Address(int(pod_network.network_address) & ~_LOW_BITS | int(source) & _LOW_BITS)
