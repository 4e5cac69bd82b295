"""Routes the packets between the pods of a bridge through the node, on a kernel without ``br_netfilter``.

NetworkPolicies judge routed packets. A table of nftables' bridge family addresses each frame for a pod to the bridge
itself, so the node routes it back out. The kernel loads that family at first use, also for a rootless node.
"""

import asyncio
from collections.abc import Sequence
from ipaddress import IPv4Interface, IPv4Network

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.linux.nftables import TableWatch, is_in_kernel
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import output_of

TABLE = "bridge sextant_policies"
_REMOVAL = f"table {TABLE}\ndelete table {TABLE}\n"


def ruleset(mac: str, pod_ranges: Sequence[IPv4Network], ports: Sequence[str]) -> str:
    """Return the script that replaces the table, for the bridge that has the address ``mac`` and the links ``ports``.

    Broadcasts and multicasts of IPv4 are still bridged. Other protocols, which would be a way round, are dropped.
    """
    redirections = [
        f"meta pkttype != host ip daddr {one} ip daddr != {one.broadcast_address} "
        f"meta pkttype set host ether daddr set {mac}"
        for one in pod_ranges
    ]
    links = ", ".join(f'"{port}"' for port in sorted(ports))
    drops = [f"{side} {{ {links} }} ether type != {{ ip, arp }} drop" for side in ("iifname", "oifname") if ports]
    chains = {
        "prerouting": ["type filter hook prerouting priority -300", *redirections],
        "forward": ["type filter hook forward priority 0", *drops],
    }
    body = "".join("\n  ".join([f" chain {name} {{", *rules]) + "\n }\n" for name, rules in chains.items())
    return f"{_REMOVAL}table {TABLE} {{\n{body}}}\n"


async def remove_table() -> None:
    """Remove the table if it is there. A kernel without the bridge family would refuse the script."""
    if is_in_kernel(TABLE):
        await output_of("nft", "-f", "-", stdin=_REMOVAL.encode())


class BridgeRouting:
    """The table for one pod bridge."""

    def __init__(self, bridge: str) -> None:
        self._bridge = bridge
        self._seal = TableSeal(TABLE)
        self._written = ""

    async def turn_on(self) -> None:
        """Write the table for the bridge's present addresses and ports.

        Raises:
            ProgramError: there is no such bridge, or the kernel lacks nftables' bridge family.

        """
        (bridge,) = orjson.loads(await output_of("ip", "-json", "address", "show", "dev", self._bridge))
        ports = orjson.loads(await output_of("ip", "-json", "link", "show", "master", self._bridge))
        addresses = (one for one in bridge["addr_info"] if one["family"] == "inet")
        pod_ranges = [IPv4Interface((one["local"], one["prefixlen"])).network for one in addresses]
        text = ruleset(bridge["address"], pod_ranges, [port["ifname"] for port in ports])
        if text != self._written:
            with self._seal.writing():
                await output_of("nft", "-f", "-", stdin=text.encode())
            self._written = text

    async def turn_off(self) -> None:
        self._written = ""
        await remove_table()

    async def wait_until_lost(self, clock: Clock) -> None:
        """Return when another program has removed or edited the table. The next ``turn_on`` writes it again."""
        await TableWatch(TABLE, clock, lambda: bool(self._written), self._seal).lost_before(asyncio.Event())
        self._written = ""
