"""The network of further nodes: a namespace for each, and a bridge on the host that links them as a switch would.

The tunnel between nodes runs over this link, and further nodes reach other networks through the host.

Promises: other machines reach neither the link nor the tunnel; setting up again disturbs no running pod.
Upstream counterpart: the Docker network of a kind cluster.
"""

import asyncio
import logging
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from sextant._cluster.nodes.members import FurtherNode
from sextant._cluster.settings import POD_BRIDGE, ClusterSettings
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.linux.firewall_mark import ADMIT, MARKING_HOOK, admit_answers
from sextant._shared.foundation.linux.nftables import CHECK_SECONDS, GLANCE_SECONDS, is_in_kernel
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import output_of
from sextant._shared.foundation.syscalls import CLONE_NEWNET, setns, unshare
from sextant._systems.containers.runtime.net.hostfirewall import let_through, take_back
from sextant._systems.containers.runtime.system import mounts
from sextant._systems.kubernetes.node.net import tunnel
from sextant._systems.kubernetes.node.net.routes import read_all_routes, run_ip, uplinks_of
from sextant._systems.kubernetes.node.net.tunnel import HEADER_BYTES, NODES_LINK

_TABLE = "ip sextant_nodes"
_REMOVAL = f"table {_TABLE}\ndelete table {_TABLE}\n"
_OWN_NAMESPACE = Path("/proc/thread-self/ns/net")
_UPLINK = "eth0"
_MAX_RETRY_SECONDS = 30.0

logger = logging.getLogger("sextant.nodes")


@contextmanager
def entered(namespace: Path) -> Iterator[None]:
    """Keep the calling thread in a network namespace. Sockets, threads and processes that it makes stay there."""
    with _OWN_NAMESPACE.open("rb") as former, namespace.open("rb") as target:
        setns(target.fileno(), CLONE_NEWNET)
        try:
            yield
        finally:
            setns(former.fileno(), CLONE_NEWNET)


def has_namespace(node: FurtherNode) -> bool:
    """Whether the node's network namespace exists. After a reboot only the empty file is left."""
    return node.network_namespace.exists() and node.network_namespace.stat().st_dev == _OWN_NAMESPACE.stat().st_dev


def ensure_namespace(node: FurtherNode) -> None:
    def create() -> None:
        unshare(CLONE_NEWNET)
        mounts.mount(str(_OWN_NAMESPACE), str(node.network_namespace), flags=mounts.MS_BIND)

    if not has_namespace(node):
        node.network_namespace.touch()
        mounts.run_in_thread(create)


def connect(first: ClusterSettings, nodes: Sequence[FurtherNode], mtu: int) -> None:
    """Create whatever is missing of the link and of the namespaces of ``nodes``. ``mtu`` is that of pods.

    Raises:
        ProgramError, OSError: the kernel or a program refuses.

    """
    for node in nodes:
        ensure_namespace(node)
    asyncio.run(_write_rules(first))
    host, link_mtu = first.tunnel_address, mtu + HEADER_BYTES
    if not _has_link(NODES_LINK):  # with a MAC address of its own: else that changes with its ports
        run_ip("link", "add", NODES_LINK, "address", "02:53:00:00:00:01", "type", "bridge")
    commands = [f"address replace {host}/24 dev {NODES_LINK}"]
    for node in nodes:
        if not _has_link(port := _port_name(node)):
            run_ip("link", "add", port, "type", "veth", "peer", "name", _UPLINK, "netns", str(node.network_namespace))
        commands.append(f"link set {port} master {NODES_LINK} mtu {link_mtu} up")
        with entered(node.network_namespace):
            _run_batch(
                "link set lo up",
                f"link set {_UPLINK} mtu {link_mtu} up",
                f"address replace {node.settings.tunnel_address}/24 dev {_UPLINK}",
                f"route replace default via {host} mtu {mtu}",
            )
    _run_batch(*commands, f"link set {NODES_LINK} mtu {link_mtu} up")


def remove_namespace(node: FurtherNode) -> None:
    """Take a node off the link and release its network namespace."""
    if has_namespace(node):
        with entered(node.network_namespace):
            if _has_link(_UPLINK):
                run_ip("link", "delete", _UPLINK)
        mounts.unmount(node.network_namespace)
    node.network_namespace.unlink(missing_ok=True)


def remove_link() -> None:
    """Remove the host's end of the link, and its rules."""

    async def remove_rules() -> None:
        await take_back(NODES_LINK)
        await output_of("nft", "-f", "-", stdin=_REMOVAL.encode())

    if _has_link(NODES_LINK):
        run_ip("link", "delete", NODES_LINK)
    asyncio.run(remove_rules())


async def keep_rules(first: ClusterSettings, clock: Clock) -> None:
    """Keep the link's rules in place until cancelled, since the host's firewall may be reloaded or start later."""
    async with asyncio.TaskGroup() as group:
        group.create_task(_keep_table(first, clock))
        group.create_task(_keep_firewall_open(clock))


async def _keep_table(first: ClusterSettings, clock: Clock) -> None:
    """Write the link's own table again if it was deleted or changed, or if the host has other uplinks."""
    uplinks, check_at = None, 0.0
    seal, backoff = TableSeal(_TABLE), Backoff(GLANCE_SECONDS, _MAX_RETRY_SECONDS)
    async for attempt in every(
        GLANCE_SECONDS,
        "rules of the nodes' link",
        clock,
        logger,
        first_after=0,
        retry_after=backoff.next,
        complaint="the rules of the nodes' link cannot be written",
    ):
        with attempt:
            is_check_due = clock.monotonic() >= check_at
            current = await _uplinks() if is_check_due else uplinks
            if current != uplinks or not is_in_kernel(_TABLE) or seal.is_broken():
                with seal.writing():
                    await _write_rules(first)
                uplinks = current
            if is_check_due:
                check_at = clock.monotonic() + CHECK_SECONDS
            backoff.reset()


async def _keep_firewall_open(clock: Clock) -> None:
    complaint = "the machine's firewall may keep nodes from each other"
    async for attempt in every(
        CHECK_SECONDS, "firewall of the nodes' link", clock, logger, first_after=0, complaint=complaint
    ):
        with attempt:
            await let_through(NODES_LINK)


def _rules(first: ClusterSettings, uplinks: Sequence[str]) -> str:
    """Return the nftables script that keeps other machines from the link, and masquerades what leaves the cluster.

    CNI plug-ins connect pods by links of any name. Before they route the pods' range, an uplink leads to it too.
    """
    not_uplink = "".join(f'iifname != "{link}" ' for link in uplinks)
    answers = "\n  ".join(admit_answers(NODES_LINK))
    return f"""{_REMOVAL}table {_TABLE} {{
 chain own_ports {{
  {MARKING_HOOK}
  {answers}
  iifname "{NODES_LINK}" udp dport {tunnel.PORT} {ADMIT}
  iifname "{NODES_LINK}" tcp dport {first.port} {ADMIT}
 }}
 chain prerouting {{
  type filter hook prerouting priority -110
  iifname {{ "lo", "{NODES_LINK}", "{POD_BRIDGE}", "{tunnel.LINK}" }} accept
  {not_uplink}ip saddr {first.pod_cidr} fib saddr . iif oif exists accept
  ip daddr {first.link_cidr} drop
 }}
 chain input {{
  type filter hook input priority 0
  udp dport {tunnel.PORT} iifname != "{NODES_LINK}" drop
 }}
 chain postrouting {{
  type nat hook postrouting priority 100
  ip saddr {first.link_cidr} ip daddr != {first.cluster_cidr} oifname != "{NODES_LINK}" masquerade
 }}
}}
"""


async def _uplinks() -> list[str]:
    return uplinks_of(await asyncio.to_thread(read_all_routes))


async def _write_rules(first: ClusterSettings) -> None:
    await output_of("nft", "-f", "-", stdin=_rules(first, await _uplinks()).encode())


def _port_name(node: FurtherNode) -> str:
    return f"sextant-n{node.number}"


def _has_link(name: str) -> bool:
    return any(name == link for _, link in socket.if_nameindex())


def _run_batch(*commands: str) -> None:
    run_ip("-batch", "-", stdin="\n".join([*commands, ""]).encode())
