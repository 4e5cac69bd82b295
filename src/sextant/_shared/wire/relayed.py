"""Loopback source addresses that tell a server on the host which pod a relayed connection comes from.

A rootless node's pods are in a network of their own, and a relay connects to the host's loopback for them. It does so
from the address in 127.128.0.0/9 that ends in the same 23 bits as the pod's. The containers of Docker's engine have
other ranges, each with its own part of loopback.
"""

from ipaddress import IPv4Address, IPv4Network
from typing import Final

RELAY_SOURCES: Final = IPv4Network("127.128.0.0/9")
_LOW_BITS: Final = int(RELAY_SOURCES.hostmask)
_CONTAINER_SOURCES: Final = {
    IPv4Network("10.192.0.0/12"): IPv4Network("127.96.0.0/12"),
    IPv4Network("172.16.0.0/12"): IPv4Network("127.112.0.0/12"),
    IPv4Network("192.168.0.0/16"): IPv4Network("127.92.0.0/16"),
    IPv4Network("198.18.0.0/15"): IPv4Network("127.94.0.0/15"),
}
_STRANGER: Final = "127.96.0.0"
"""Stands for a network's own address, which no container has."""


def relay_source(pod_address: str, pod_network: IPv4Network | None = None) -> str:
    """Return the loopback address from which a pod's connections are relayed. It may lie outside ``pod_network``."""
    address = IPv4Address(pod_address)
    source = RELAY_SOURCES[int(address) & _LOW_BITS]
    if pod_network is None or relayed_pod(source, pod_network) == address:
        return str(source)
    for network, sources in _CONTAINER_SOURCES.items():
        if address in network:
            return str(sources[int(address) & int(network.hostmask)])
    return _STRANGER


def relayed_sender(source: IPv4Address, pod_network: IPv4Network) -> IPv4Address:
    """Undo ``relay_source``. Any other address is returned as it is."""
    for network, sources in _CONTAINER_SOURCES.items():
        if source in sources:
            return network[int(source) & int(sources.hostmask)]
    return relayed_pod(source, pod_network) if source in RELAY_SOURCES else source


def relayed_pod(source: IPv4Address, pod_network: IPv4Network) -> IPv4Address:
    """Return the pod's address for a ``source`` in ``RELAY_SOURCES``."""
    return IPv4Address(int(pod_network.network_address) & ~_LOW_BITS | int(source) & _LOW_BITS)
