"""Lets containers reach the machine's servers at their gateway, which is what ``host-gateway`` names.

With root, a gateway's address is the machine's own. A rootless node has it in its own network namespace. So what
containers send there to a port without a listener goes on to one of the machine's addresses, by way of slirp4netns.
That is never a loopback address: a server that listens only there stays out of reach, and none sees a local client.
"""

import asyncio
import logging
import re
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from sextant._cluster.rootless.socket_broker import apply_rules
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.linux.netns import run_inside

logger = logging.getLogger("sextant.node.forwarder")

_CHECK_SECONDS = 3.0
_SLIRP_NETWORK = IPv4Network("10.0.2.0/24")
# The chain comes after those of Services and host ports. While the node's DNS restarts, no other server answers for it.
_CHAIN = """
add table ip sextant-gateway
add chain ip sextant-gateway prerouting { type nat hook prerouting priority -50; }
flush chain ip sextant-gateway prerouting
"""
_RULES = """
add rule ip sextant-gateway prerouting socket wildcard 0-1 return
add rule ip sextant-gateway prerouting fib daddr type local meta l4proto {{ tcp, udp }} th dport != 53 dnat to {address}
"""


class HostGateway:
    """Keeps the rule in the network of the process ``keeper`` current. It runs in the machine's network."""

    def __init__(self, keeper: int) -> None:
        self._keeper = keeper
        self._address: IPv4Address | None = None
        self._has_written = False
        """Until then, an earlier process's rule may lead to an address that the machine no longer has."""

    async def start(self, host: Host) -> None:
        host.spawn(self._follow(host), name="host gateway")

    async def stop(self) -> None:
        """Leave the rule, as containers outlast this process."""

    async def _follow(self, host: Host) -> None:
        complaint = "containers cannot reach this machine at their gateway"
        async for attempt in every(
            _CHECK_SECONDS, "host gateway", host.clock, logger, first_after=0, complaint=complaint
        ):
            with attempt:
                await asyncio.to_thread(self._update)

    def _update(self) -> None:
        shadowed = _local_addresses(self._keeper)
        usable = [one for one in _local_addresses("self") if one not in shadowed and one not in _SLIRP_NETWORK]
        if self._address in usable:
            return
        address = min(usable, default=None)
        if address != self._address or not self._has_written:
            rules = _CHAIN + (_RULES.format(address=address) if address else "")
            run_inside(Path(f"/proc/{self._keeper}/ns/net"), partial(apply_rules, rules))
            self._address, self._has_written = address, True


def _local_addresses(process: int | str) -> set[IPv4Address]:
    """Return the addresses of a process's network namespace, without those of loopback."""
    table = Path(f"/proc/{process}/net/fib_trie").read_text()
    addresses = map(IPv4Address, re.findall(r"(\S+)\n(?: +/\d+ .*\n)*? +/32 host LOCAL", table))
    return {address for address in addresses if not address.is_loopback}
