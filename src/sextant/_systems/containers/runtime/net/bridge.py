"""The bridge network of this node's pods."""

import asyncio
import logging
import socket
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from ipaddress import AddressValueError, IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path
from typing import Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.linux import sysctls
from sextant._shared.foundation.linux.conntrack import Flow, forget_flows, local_addresses
from sextant._shared.foundation.linux.firewall_mark import CLEARING_HOOK, MARK, MARKING_HOOK, admit_answers
from sextant._shared.foundation.linux.kernel_modules import BRIDGE_SYSCTL, NODE_MODULES, load_modules
from sextant._shared.foundation.linux.netns import open_socket
from sextant._shared.foundation.linux.nftables import CHECK_SECONDS, GLANCE_SECONDS, is_in_kernel, is_lost
from sextant._shared.foundation.linux.nftables_seal import TableSeal
from sextant._shared.foundation.programs import run_program
from sextant._systems.containers.runtime.errors import InvalidArgumentError, UnavailableError
from sextant._systems.containers.runtime.net.hostfirewall import firewall_version, let_through, take_back
from sextant._systems.containers.runtime.net.ipam import AddressPool
from sextant._systems.containers.runtime.net.netlink import RouteSocket

logger = logging.getLogger("sextant.runtime.net")
_POD_INTERFACE = "eth0"
_PROTOCOLS = ("tcp", "udp", "sctp")


@dataclass(frozen=True, slots=True)
class BridgeConfig:
    """Bridge network settings. Traffic to other nodes leaves through ``tunnel`` and is not masqueraded."""

    name: str = "cni0"
    pod_cidr: str = "10.88.0.0/16"
    mtu: int = 1500
    nft: str = "nft"
    tunnel: str = "sextant-vx"
    has_tunnel: bool = False
    """Whether there are other nodes, so that the host's firewall must let ``tunnel`` through too."""
    spare_addresses: int = 0
    """How many addresses at the end of ``pod_cidr`` are not given to pods."""


class BridgeNetwork:
    """The bridge pod network. ``problem`` says why it is not ready, and is "" if it is."""

    def __init__(self, config: BridgeConfig, directory: Path) -> None:
        self.config = config
        self._directory = directory
        self._told = directory / "pod-cidr"
        self._writing = asyncio.Lock()
        self._has_table = False
        self._is_filtered = True  # whether bridged packets passed netfilter when the rules were written
        self._firewall_problem = ""
        self._refused_sysctls: set[str] = set()
        self.pool = self._pool(self._told.read_text() if presence.exists(self._told) else config.pod_cidr)
        self.table = f"sextant-pods-{config.name}"
        self._seal = TableSeal(f"ip {self.table}")
        self.problem = "not started"
        self.masquerade_problem = ""
        self._host_ports: dict[str, list[str]] = {}

    def _pool(self, cidr: str) -> AddressPool:
        network = IPv4Network(cidr)
        return AddressPool(
            self._directory / f"{network.network_address}-{network.prefixlen}", network, self.config.spare_addresses
        )

    async def start(self) -> None:
        """Create the bridge and its rules. A failure is recorded in ``problem``."""
        await load_modules(*NODE_MODULES)
        try:
            self._make_bridge()
            self.problem = ""
        except OSError as problem:
            self.problem = f"pod network bridge {self.config.name}: {problem}"
            logger.warning("%s", self.problem)
            return
        self._keep_sysctls()
        await self._apply_rules()
        await self.pass_firewall()
        self._keep_sysctls()

    def pods(self) -> set[str]:
        return set(self.pool.owners().values())

    async def keep_open(self, clock: Clock) -> None:
        """Keep the bridge's firewall rules in place, since Docker may start later or the firewall may be reloaded."""
        checked: int | None = None
        was_there, check_at = is_in_kernel(f"ip {self.table}"), clock.monotonic() + CHECK_SECONDS
        async for attempt in every(GLANCE_SECONDS, "rules of the pod bridge", clock, logger, retry_after=CHECK_SECONDS):
            with attempt:
                is_lost = was_there and (not is_in_kernel(f"ip {self.table}") or self._seal.is_broken())
                if not is_lost and clock.monotonic() < check_at:
                    continue
                if not self.problem:
                    self._keep_sysctls()
                await self._restore_rules()
                if not self.problem and ((version := firewall_version()) is None or version != checked):
                    await self.pass_firewall()
                    checked = None if self._firewall_problem else version
                was_there, check_at = is_in_kernel(f"ip {self.table}"), clock.monotonic() + CHECK_SECONDS

    async def pass_firewall(self) -> None:
        """Ensure that the host firewall forwards pod traffic; another program may have removed the rules."""
        try:
            for link in self._links():
                if await let_through(link):
                    logger.info("the machine's firewall now lets the pods of %s through", link)
            self._firewall_problem = ""
        except OSError as problem:
            if str(problem) != self._firewall_problem:
                logger.warning("the machine's firewall may keep pods from each other: %s", problem)
            self._firewall_problem = str(problem)

    def _links(self) -> list[str]:
        return [self.config.name, *([self.config.tunnel] if self.config.has_tunnel else [])]

    async def set_pod_cidr(self, cidr: str) -> None:
        """Set the pod CIDR for new pods, which the control plane may assign after start-up."""
        try:
            network = IPv4Network(next((part for part in cidr.split(",") if ":" not in part), cidr))
        except ValueError as problem:
            raise InvalidArgumentError(f"pod CIDR {cidr!r}: the built-in bridge needs an IPv4 range") from problem
        if network != self.pool.network:
            self.pool = self._pool(str(network))
            write_atomic(self._told, str(network))  # a kubelet tells it only once
            await self.start()

    def _make_bridge(self) -> None:
        with RouteSocket() as route:
            index = route.index(self.config.name)
            if not index:
                route.add_bridge(self.config.name, self.config.mtu)
                index = route.index(self.config.name)
            gateway = IPv4Interface((self.pool.gateway, self.pool.network.prefixlen))
            route.add_address(index, gateway)
            route.set_mtu(index, self.config.mtu)
            route.set_up(index)

    def _keep_sysctls(self) -> None:
        """Set the sysctls that pod traffic needs; ``sysctl --system`` and firewalls reset them."""
        names = [sysctls.IP_FORWARD, BRIDGE_SYSCTL]
        if self._has_table and not self.masquerade_problem:
            # Only behind the rule that keeps pods from this machine's loopback, and only for the ports that rules map.
            names.append(f"net/ipv4/conf/{self.config.name}/route_localnet")
        for name in names:
            try:
                if sysctls.switch_on(name):
                    logger.info("sysctl %s is set to 1", name)
            except OSError as problem:
                if name not in self._refused_sysctls:
                    logger.warning("sysctl %s cannot be set to 1: %s", name, problem.strerror)
                self._refused_sysctls.add(name)

    async def _apply_rules(self) -> None:
        async with self._writing:  # or an older rule set could be the last to arrive
            await self._write_rules()

    async def _restore_rules(self) -> None:
        async with self._writing:
            has_new_filtering = self._is_filtered != sysctls.is_on(BRIDGE_SYSCTL)
            is_outdated = has_new_filtering or bool(self.masquerade_problem) or self._seal.is_broken()
            table = f"ip {self.table}"
            if self._has_table and (is_outdated or (not is_in_kernel(table) and await is_lost(table, self.config.nft))):
                try:
                    await self._write_rules()
                except OSError as problem:
                    logger.warning("pods cannot reach other networks: %s", problem)

    def _note_filtering(self) -> bool:
        """Return whether bridged packets pass netfilter, and warn when that has ended."""
        was_filtered, self._is_filtered = self._is_filtered, sysctls.is_on(BRIDGE_SYSCTL)
        if was_filtered and not self._is_filtered:
            logger.warning(
                "without the kernel module br_netfilter, calls between pods through a Service are masqueraded "
                "(as root: modprobe br_netfilter)"
            )
        return self._is_filtered

    async def _write_rules(self) -> None:
        """Replace the bridge's table. It also clamps the MSS to each route's MTU, for a VPN that comes up later.

        A packet from the tunnel loses the firewall's mark first, which it has from the packet that has carried it.
        """
        network, bridge = self.pool.network, self.config.name
        ports = "\n".join(rule for rules in self._host_ports.values() for rule in rules)
        # a pod that calls its own host port would not answer its own address by way of the node
        served = filter(None, map(self.pool.address_of, self._host_ports))
        hairpins = "\n".join(f"  ip saddr {cidr} ip daddr {cidr} masquerade" for cidr in served)
        if not self._note_filtering():
            # the endpoint's reply would cross the bridge untranslated; this leads it back through the node
            hairpins += f'\n  ip saddr {network} oifname "{bridge}" ct status dnat masquerade'
        answers = "\n  ".join(rule for link in (bridge, self.config.tunnel) for rule in admit_answers(link))
        ruleset = f"""
table ip {self.table}
delete table ip {self.table}
table ip {self.table} {{
 chain postrouting {{
  type nat hook postrouting priority 100
  ip saddr {network} ip daddr != {network} oifname != "{bridge}" oifname != "{self.config.tunnel}" ip daddr != \
224.0.0.0/4 masquerade
  ip saddr 127.0.0.0/8 oifname "{bridge}" masquerade
{hairpins}
 }}
 chain hostports {{
{ports}
 }}
 chain forward {{
  type filter hook forward priority -150
  iifname "{bridge}" oifname != "{bridge}" tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu
 }}
 chain input {{
  type filter hook input priority 0
  iifname "{bridge}" ip daddr 127.0.0.0/8 ct state != {{ established, related }} drop
 }}
 chain unmark {{
  {CLEARING_HOOK}
  iifname "{self.config.tunnel}" meta mark set meta mark and {0xFFFFFFFF ^ MARK:#x}
 }}
 chain answers {{
  {MARKING_HOOK}
  {answers}
 }}
 chain prerouting {{
  type nat hook prerouting priority -100
  fib daddr type local jump hostports
 }}
 chain output {{
  type nat hook output priority -100
  fib daddr type local jump hostports
 }}
}}
"""
        try:
            with self._seal.writing():
                outcome = await run_program(self.config.nft, "-f", "-", stdin=ruleset.encode())
            self.masquerade_problem = outcome.err.decode(errors="replace").strip() if outcome.code else ""
        except FileNotFoundError:
            self.masquerade_problem = f"{self.config.nft} is not installed"
        if self.masquerade_problem:
            logger.warning("pods cannot reach other networks: %s", self.masquerade_problem)
        else:
            self._has_table = True

    async def attach(
        self, pod: str, netns: Path, ports: list[dict[str, Any]], config: dict[str, Any] | None = None
    ) -> str:
        """Connect the network namespace ``netns`` of the sandbox ``pod`` to the bridge, and return its IP.

        ``ports`` are its CRI port mappings. ``config`` is unused.
        """
        del config
        if self.problem:
            raise UnavailableError(self.problem)
        address = self.pool.allocate(pod)
        try:
            interface = IPv4Interface((address, self.pool.network.prefixlen))
            await asyncio.to_thread(self._connect, pod, netns, interface)
            self.restore(pod, str(address), ports)
            if pod in self._host_ports:
                await self._apply_rules()
                self._require_rules()
                udp = {
                    int(port["hostPort"]) for port in ports if port.get("hostPort") and port.get("protocol") == "UDP"
                }
                if udp:
                    await self._forget_flows(str(address), udp)
        except BaseException:
            await self.detach(pod)
            raise
        return str(address)

    def _require_rules(self) -> None:
        if self.masquerade_problem:
            raise UnavailableError(f"host ports need nftables: {self.masquerade_problem}")

    def restore(self, pod: str, address: str, ports: list[dict[str, Any]]) -> None:
        """Recover the host ports of a pod attached before a runtime restart; ``start`` writes their rules.

        ``pod`` is the sandbox id, ``address`` its IP, and ``ports`` its CRI port mappings.
        """
        rules = [_host_port_rule(port, address) for port in ports if int(port.get("hostPort") or 0)]
        if rules:
            self._host_ports[pod] = rules

    def _connect(self, pod: str, netns: Path, address: IPv4Interface) -> None:
        veth = veth_name(pod)
        with RouteSocket() as route, netns.open("rb") as namespace:
            bridge = route.index(self.config.name)
            if not bridge:
                self._make_bridge()
                bridge = route.index(self.config.name)
            route.add_veth(veth, _POD_INTERFACE, namespace.fileno(), self.config.mtu)
            index = route.index(veth)
            route.set_up(index, master=bridge)
            route.set_hairpin(index)
        raw = open_socket(netns, socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC)
        with RouteSocket(raw) as inside:
            index = inside.index(_POD_INTERFACE)
            inside.add_address(index, address)
            inside.set_up(index)
            inside.add_default_route(self.pool.gateway, index)

    async def detach(self, pod: str) -> None:
        """Disconnect a pod and release its address. Idempotent."""
        await asyncio.to_thread(_delete_link, veth_name(pod))
        address = self.pool.address_of(pod)
        if self._host_ports.pop(pod, None):
            await self._apply_rules()
            await self._forget_flows("", set(), gone=str(address))
        self.pool.release(pod)

    async def _forget_flows(self, server: str, host_ports: AbstractSet[int], *, gone: str = "") -> None:
        """Delete stale UDP conntrack entries, so that host ports reach the pod that now owns them.

        Stale are the entries for ``host_ports`` that do not lead to the pod IP ``server``, and all that lead to the IP
        ``gone``.
        """
        own = local_addresses()

        def is_stale(flow: Flow) -> bool:
            is_taken = flow.port in host_ports and flow.destination in own and flow.server != server
            return is_taken or flow.server == gone

        try:
            await asyncio.to_thread(forget_flows, is_stale)
        except OSError as problem:
            logger.warning("clients of a host port may go on asking a pod that is gone: %s", problem)

    async def remove(self) -> None:
        """Delete the bridge and its rules."""
        async with self._writing:
            self._has_table = False
        for link in self._links():
            await take_back(link)
        with RouteSocket() as route:
            index = route.index(self.config.name)
            if index:
                route.delete_link(index)
        try:
            outcome = await run_program(self.config.nft, "delete", "table", "ip", self.table)
        except FileNotFoundError:
            return
        if outcome.code and b"No such file" not in outcome.err:
            logger.warning("nft table %s stays: %s", self.table, outcome.err.decode(errors="replace").strip())


def _delete_link(name: str) -> None:
    with RouteSocket() as route:
        route.discard_link(name)


def veth_name(pod: str) -> str:
    return f"veth{pod[:11]}"


def _host_port_rule(port: dict[str, Any], address: str) -> str:
    """Return the rule for one host port. The CRI client's values are validated to prevent injection.

    Raises:
        InvalidArgumentError: the host IP or the protocol is invalid.

    """
    protocol = str(port.get("protocol") or "TCP").lower()
    host = str(port.get("hostIp") or "0.0.0.0")  # noqa: S104 - what CRI means by it: any
    try:
        place = IPv4Address(host)
    except AddressValueError as problem:
        raise InvalidArgumentError(f"port mapping: {host!r} is not an IPv4 address") from problem
    if protocol not in _PROTOCOLS:
        raise InvalidArgumentError(f"port mapping: unknown protocol {protocol!r}")
    destination = "" if place.is_unspecified else f"ip daddr {place} "
    return f"  {destination}{protocol} dport {int(port['hostPort'])} dnat to {address}:{int(port['containerPort'])}"
