"""The VXLAN overlay between nodes' pod networks, with routes and neighbour entries derived from the Nodes.

Promises: only packets from known nodes are accepted. Does not: encrypt. Upstream counterpart: flannel's vxlan backend.
"""

import asyncio
import contextlib
import logging
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network
from typing import Any

import orjson

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.nftables import TableWatch
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import find_program, output_of
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer
from sextant._systems.kubernetes.node.net.routes import OWN_METRIC, read_all_routes

logger = logging.getLogger("sextant.node.net.tunnel")

ADDRESS_ANNOTATION = "sextant.dev/tunnel-address"
LINK = "sextant-vx"
NODES_LINK = "sextant-nodes"
"""The bridge over which the tunnel runs between several nodes of one machine."""
PORT = 8472
_TABLE = "ip sextant_tunnel"
REMOVAL = f"table {_TABLE}\ndelete table {_TABLE}\n"
HEADER_BYTES = 50
_CLUSTER_PREFIX = 15
_ROUTE_CHECK_SECONDS = 30.0


def peers_of(nodes: Iterable[JSONObject], own: IPv4Network, cluster_cidr: str = "") -> dict[IPv4Network, IPv4Address]:
    """Return the other nodes' addresses by pod CIDR. If two CIDRs overlap, the older node wins.

    Pod CIDRs must lie within ``cluster_cidr``, by default the /15 around ``own``, so no node attracts other traffic.
    """
    cluster = IPv4Network(cluster_cidr) if cluster_cidr else own.supernet(new_prefix=_CLUSTER_PREFIX)
    peers: dict[IPv4Network, IPv4Address] = {}
    for node in sorted(nodes, key=lambda node: node["metadata"].get("creationTimestamp", "")):
        with contextlib.suppress(ValueError):  # a node without a tunnel, or without a range yet
            machine = IPv4Address(meta.annotations(node).get(ADDRESS_ANNOTATION, ""))
            pods = IPv4Network((node.get("spec") or {}).get("podCIDR", ""))
            if pods.subnet_of(cluster) and not any(map(pods.overlaps, (own, *peers))):
                peers[pods] = machine
    return peers


class Tunnel:
    """The VXLAN device of the node at ``address`` with ``pod_cidr``. It persists across agent restarts."""

    def __init__(
        self, address: str, pod_cidr: str, nodes: SharedInformer, clock: Clock | None = None, cluster_cidr: str = ""
    ) -> None:
        self._cluster_cidr = cluster_cidr
        self._address = address
        self._own = IPv4Network(pod_cidr)
        self._nodes = nodes
        self._clock = clock or SystemClock()
        self._seal = TableSeal(_TABLE)
        self._watch = TableWatch(_TABLE, self._clock, seal=self._seal)
        self._written: dict[IPv4Network, IPv4Address] | None = None
        self._changed = asyncio.Event()
        nodes.add_handler(EventHandler(self._note, self._note, self._note))

    def _note(self, *_: Any) -> None:
        self._changed.set()

    async def run(self) -> None:
        await self._nodes.wait_synced()
        self._written = None
        await first_of(self._follow(), self._check_routes())

    async def _check_routes(self) -> None:
        """Have the tunnel set up again when a route is gone, as all are once its link was down."""
        async for attempt in every(_ROUTE_CHECK_SECONDS, "tunnel routes", self._clock, logger):
            with attempt:
                if peers := self._written:
                    routes = await asyncio.to_thread(read_all_routes)
                    if peers.keys() - {route.destination for route in routes if route.link == LINK}:
                        self._written = None
                        self._changed.set()

    async def _follow(self) -> None:
        while True:
            self._changed.clear()
            if (peers := peers_of(self._nodes.lister.list(), self._own, self._cluster_cidr)) != self._written:
                await self._admit(peers.values())
                await self._make_link()
                await self._route(peers)
                self._written = peers
            if await self._watch.lost_before(self._changed):
                self._written = None

    async def _admit(self, machines: Iterable[IPv4Address]) -> None:
        known = ", ".join({self._address, *map(str, machines)})
        # What a pod sends leaves with its node's address, and would be believed: at any address of a machine, since
        # the kernel listens on all, and also by way of a Service. A pod may also forge another node's address, which
        # the reverse path shows. That is checked only on pods' kinds of link, as a machine may have two uplinks.
        text = f"""{REMOVAL}table {_TABLE} {{
 chain input {{
  type filter hook input priority 0
  udp dport {PORT} ip saddr != {{ {known} }} drop
  udp dport {PORT} ip daddr != {self._address} drop
  udp dport {PORT} ct status dnat drop
  udp dport {PORT} meta iifkind "bridge" fib saddr . iif oif missing drop
  udp dport {PORT} meta iifkind "veth" fib saddr . iif oif missing drop
 }}
 chain forward {{
  type filter hook forward priority 0
  udp dport {PORT} ip daddr {{ {known} }} iifname != "{NODES_LINK}" drop
  udp dport {PORT} ip daddr {{ {known} }} ct status dnat drop
 }}
}}
"""
        with self._seal.writing():
            await output_of("nft", "-f", "-", stdin=text.encode())

    async def _make_link(self) -> None:
        links = orjson.loads(await output_of("ip", "-json", "address"))
        under = [link for link in links if any(entry.get("local") == self._address for entry in link["addr_info"])]
        if not under:
            raise OSError(f"no tunnel to other nodes: this machine does not have the address {self._address}")
        lines = [
            f"link add {LINK} address {_mac(self._own)} type vxlan id 1 local {self._address} dstport {PORT} nolearning"
        ]
        if any(link["ifname"] == LINK for link in links):
            lines = []
        lines += [
            f"link set {LINK} mtu {under[0]['mtu'] - HEADER_BYTES} up",
            f"address replace {self._own[0]}/32 dev {LINK}",
        ]
        await _batch("ip", lines)

    async def _route(self, peers: dict[IPv4Network, IPv4Address]) -> None:
        present = orjson.loads(await output_of("ip", "-json", "route", "show", "dev", LINK))
        lines = [
            f"route delete {route['dst']} dev {LINK}" for route in present if IPv4Network(route["dst"]) not in peers
        ]
        for pods in peers:
            lines.append(f"neighbour replace {pods[0]} lladdr {_mac(pods)} dev {LINK} nud permanent")
            lines.append(f"route replace {pods} via {pods[0]} dev {LINK} onlink metric {OWN_METRIC}")
        await _batch(
            "bridge",
            [f"fdb replace {_mac(pods)} dev {LINK} dst {machine} self permanent" for pods, machine in peers.items()],
        )
        await _batch("ip", lines)


async def _batch(program: str, lines: list[str]) -> None:
    if lines:
        await output_of(find_program(program) or program, "-batch", "-", stdin="\n".join([*lines, ""]).encode())


def _mac(pods: IPv4Network) -> str:
    """Derive a node's tunnel MAC from its pod CIDR, so that all nodes can compute it."""
    return (b"\x02\x53" + pods.network_address.packed).hex(":")
