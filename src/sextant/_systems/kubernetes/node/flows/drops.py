"""Remembers what network policies have dropped.

Each chain that ends in ``drop`` has a set of its own name. The sets go whenever the table is replaced, so they are read
before that too.
"""

import contextlib
import logging
import re
import socket

from sextant._shared.kube.kinds.flows import RETENTION_SECONDS, Drop
from sextant._systems.kubernetes.node.flows.connections import Target
from sextant._systems.kubernetes.node.flows.netlink import GC_SECONDS, MAX_ELEMENTS, Table

logger = logging.getLogger("sextant.node.flows")


def set_declaration(chain: str) -> str:
    settings = f"size {MAX_ELEMENTS}; flags dynamic, timeout; timeout {RETENTION_SECONDS}s; gc-interval {GC_SECONDS}s"
    return f" set {chain} {{ type ipv4_addr . ipv4_addr . inet_proto . inet_service; {settings}; }}\n"


def recording_rule(chain: str) -> str:
    """Return a rule to put before ``drop``. In one rule with it, a full set would let the packet pass."""
    return f"update @{chain} {{ ip saddr . ip daddr . meta l4proto . th dport }}"


class PolicyDrops:
    """The latest ``MAX_ELEMENTS`` drops of each pod and direction in the ``inet`` table of this name."""

    def __init__(self, table: str) -> None:
        self._table = table
        self._times: dict[str, dict[bytes, float]] = {}

    def collect(self, script: str, now: float) -> None:
        """Take over the contents of the sets that ``script`` has written."""
        if chains := re.findall(r"^ set (\S+)", script, re.MULTILINE):
            try:
                with contextlib.closing(Table(self._table)) as table:
                    for chain in chains:
                        for key, tally in table.read("inet", chain, 16, now).items():
                            self._times.setdefault(chain, {})[key] = tally.last
            except OSError as error:  # those calls are reported as unanswered
                logger.info("the drops of network policies cannot be read: %s", error)
        for chain, times in list(self._times.items()):
            latest = sorted(times, key=times.__getitem__)[-MAX_ELEMENTS:]
            self._times[chain] = {key: times[key] for key in latest if times[key] > now - RETENTION_SECONDS}
            if not self._times[chain]:
                del self._times[chain]

    def all(self) -> list[Drop]:
        drops = []
        for chain, times in self._times.items():
            direction = chain.partition("_")[0]
            for key, last in times.items():
                address, protocol, port = Target.of_key(key[4:])
                drops.append(Drop(socket.inet_ntoa(key[:4]), address, port, protocol, direction, last))
        return drops
