"""Routes the packets between the pods of a bridge through the node, on a kernel without ``br_netfilter``.

NetworkPolicies judge routed packets. A table of nftables' bridge family keeps ARP from passing between the pods, and
the node answers in their place, as on a private VLAN. The table also drops what is still sent straight to or from a
pod that a policy selects. It rewrites no frame, since newer kernels forbid that to a rootless node.
"""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from ipaddress import IPv4Interface, IPv4Network
from pathlib import Path

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.linux.kernel_modules import BRIDGE_NETFILTER, is_loaded
from sextant._shared.foundation.linux.nftables import GLANCE_SECONDS, TableWatch, is_in_kernel
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import output_of

TABLE = "bridge sextant_policies"
_REMOVAL = f"table {TABLE}\ndelete table {TABLE}\n"


def ruleset(pod_ranges: Sequence[IPv4Network], selected: Collection[IPv4Network], ports: Sequence[str]) -> str:
    """Return the script that replaces the table, for a bridge with the links ``ports`` and the ``selected`` pods.

    Broadcasts and multicasts of IPv4 are still bridged. Other protocols, which would be a way round, are dropped.
    """
    rules = ["type filter hook forward priority -10"]
    pods = ", ".join(map(str, sorted(selected)))
    for one in pod_ranges:
        rules.append(f"arp daddr ip {one} drop")
        unicast = f"ip daddr {one} ip daddr != {one.broadcast_address}"
        rules += [f"ip {side} {{ {pods} }} {unicast} drop" for side in ("saddr", "daddr") if selected]
    links = ", ".join(f'"{port}"' for port in sorted(ports))
    rules += [f"{side} {{ {links} }} ether type != {{ ip, arp }} drop" for side in ("iifname", "oifname") if ports]
    body = "\n  ".join(rules)
    return f"{_REMOVAL}table {TABLE} {{\n chain forward {{\n  {body}\n }}\n}}\n"


def answer_for_pods(bridge: str, *, is_on: bool = True) -> None:
    """Let the node answer the ARP requests of a bridge's pods for each other, or end that."""
    Path(f"/proc/sys/net/ipv4/conf/{bridge}/proxy_arp_pvlan").write_text(str(int(is_on)))
    with suppress(FileNotFoundError):  # an older kernel hides it from a rootless node, whose answers then take 0.8 s
        Path(f"/proc/sys/net/ipv4/neigh/{bridge}/proxy_delay").write_text("0")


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
        self._is_on = asyncio.Event()

    async def turn_on(self, selected: Collection[IPv4Network]) -> None:
        """Write the table for the ``selected`` pods, and the bridge's present addresses and ports.

        Raises:
            ProgramError: there is no such bridge, or the kernel lacks nftables' bridge family.

        """
        (bridge,) = orjson.loads(await output_of("ip", "-json", "address", "show", "dev", self._bridge))
        ports = orjson.loads(await output_of("ip", "-json", "link", "show", "master", self._bridge))
        addresses = (one for one in bridge["addr_info"] if one["family"] == "inet")
        pod_ranges = [IPv4Interface((one["local"], one["prefixlen"])).network for one in addresses]
        text = ruleset(pod_ranges, selected, [port["ifname"] for port in ports])
        if text != self._written:
            with self._seal.writing():
                await output_of("nft", "-f", "-", stdin=text.encode())
            answer_for_pods(self._bridge)
            self._written = text
            self._is_on.set()

    async def turn_off(self) -> None:
        was_on = self._is_on.is_set()
        self._written = ""
        self._is_on.clear()
        await remove_table()
        if was_on:
            answer_for_pods(self._bridge, is_on=False)

    async def wait_until_outdated(self, clock: Clock) -> None:
        """Return when another program has removed or edited the table, or has loaded ``br_netfilter``.

        With that module, the table would drop the calls through a Service, which the kernel then bridges.
        """

        async def wait_for_module() -> None:
            while not is_loaded(BRIDGE_NETFILTER):
                await clock.sleep(GLANCE_SECONDS)

        await self._is_on.wait()
        watch = TableWatch(TABLE, clock, lambda: bool(self._written), self._seal)
        await first_of(watch.lost_before(asyncio.Event()), wait_for_module())
        self._written = ""
