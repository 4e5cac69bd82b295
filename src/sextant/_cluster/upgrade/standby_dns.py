"""A standby DNS server, which answers pods while the machine's own cluster DNS restarts.

It listens on a free port, and nftables rewrites port 53 to that one without state: after all filters on the way in, and
before connection tracking on the way out. So host firewalls and tracked flows see no difference, and the code that
is replaced need not cooperate. The rules apply only while a lease is renewed, so a killed standby does no lasting harm.
In a user namespace the kernel may forbid rewriting packets, so there the DNS Service's address gets a DNAT rule.

It is a process of its own, since for a rootless node it must join that node's user namespace. It outlives its
command for as long as pods would otherwise have no DNS.
"""

import asyncio
import contextlib
import os
import select
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from sextant._cluster.bundled.parts import CLUSTER_DNS
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import running_nodes
from sextant._cluster.rootless.node import ensure_keeper, sockets_inside
from sextant._cluster.serve import run_loop
from sextant._cluster.settings import ClusterSettings, SupervisorLock, load_settings, lock_holder, supervisor_pid
from sextant._cluster.supervision.code_copies import environment_for
from sextant._cluster.supervision.node_resources import has_running_pods
from sextant._cluster.supervision.process_status import Phase, load_states
from sextant._cluster.supervision.upgrade_journal import is_under_way
from sextant._cluster.systems import NODE, NODE_LISTENERS
from sextant._cluster.wiring.listeners import network_config
from sextant._shared.foundation import exit_codes, logs
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.fingerprints import code_fingerprint
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.linux.conntrack import forget_flows
from sextant._shared.foundation.linux.netns import open_socket, run_inside
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.foundation.programs import find_program, output_of
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import ENDPOINTSLICES, SERVICES
from sextant._systems.kubernetes.node.dns.component import ClusterDNS
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT, SocketOpener, host_socket
from sextant._systems.kubernetes.node.services.model import service_ports

LEASE_SECONDS, RENEW_SECONDS = 15, 3.0
SYNC_SECONDS, START_SECONDS = 30.0, 120.0
DRAIN_SECONDS = 0.5
"""How long queries that have arrived may take, once new ones go to the node's own server again."""
_POLL_SECONDS = 0.5
_TABLE = "ip sextant-standby-dns"
_REMOVAL = f"add table {_TABLE}\ndelete table {_TABLE}\n"
_READY = b"ready\n"


@contextlib.contextmanager
def standby_dns(layout: Layout, settings: ClusterSettings) -> Iterator[None]:
    """Answer the DNS queries of this machine's pods from now until its own server is back after the block.

    Raises:
        SextantError: the standby does not start.

    """
    if not settings.node or CLUSTER_DNS in settings.disabled or _still_serves(layout):
        yield
        return
    log_file = layout.logs / "standby-dns.log"
    with log_file.open("wb") as log:
        process = subprocess.Popen(  # noqa: S603 - our own program
            [sys.executable, "-P", "-m", __name__, str(layout.root)],
            env=environment_for(layout, code_fingerprint(), os.environ),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            start_new_session=True,
        )
    assert process.stdin is not None
    assert process.stdout is not None
    with process.stdin, process.stdout:
        if not select.select([process.stdout], [], [], START_SECONDS)[0] or process.stdout.readline() != _READY:
            process.kill()
            process.wait()
            raise SextantError(f"pods would have no DNS during the restart, as its standby failed: see {log_file}")
        yield
    if not _still_serves(layout):
        process.wait()


def _lock_file(layout: Layout) -> Path:
    return layout.run / "standby-dns.lock"


def _still_serves(layout: Layout) -> bool:
    """Whether a standby runs and stays. One that is about to end is waited for."""
    while lock_holder(_lock_file(layout)) is not None:
        if _is_needed(layout):
            return True
        time.sleep(_POLL_SECONDS)
    return False


def _is_needed(layout: Layout) -> bool:
    phases = {state.phase for state in load_states(layout.parts_file) if state.name in (NODE, NODE_LISTENERS)}
    is_back = supervisor_pid(layout) is not None and phases == {Phase.READY} and not is_under_way(layout)
    return not is_back and has_running_pods(layout)


@dataclass(frozen=True, slots=True)
class _PodNetwork:
    """A node's pod bridge. ``namespace`` is None for this process's own network namespace."""

    gateway: str
    namespace: Path | None = None
    sockets: SocketOpener = host_socket

    async def nft(self, script: str) -> None:
        launcher = ["nsenter", f"--net={self.namespace}"] if self.namespace else []
        await output_of(*launcher, find_program("nft"), "-f", "-", stdin=script.encode())

    def lease(self, dns_address: str) -> str:
        """Return the commands that renew the lease on the destination that the rules see."""
        address = dns_address if is_in_user_namespace() else self.gateway
        return f"flush set {_TABLE} lease\nadd element {_TABLE} lease {{ {address} timeout {LEASE_SECONDS}s }}\n"

    async def divert(self, dns_address: str, port: int) -> None:
        rules = _dnat_rules(self.gateway, port) if is_in_user_namespace() else _stateless_rules(port)
        table = (f"add table {_TABLE}", f"add set {_TABLE} lease {{ type ipv4_addr; flags timeout; }}")
        await self.nft(_REMOVAL + "\n".join((*table, *rules, self.lease(dns_address))))
        self.forget_translations()

    def forget_translations(self) -> None:
        """Make clients that keep or reuse a source port follow a change of the DNAT rules."""
        if is_in_user_namespace():
            forget = partial(forget_flows, lambda flow: (flow.server, flow.port) == (self.gateway, DNS_PORT))
            run_inside(self.namespace or Path("/proc/self/ns/net"), forget)


def _stateless_rules(port: int) -> Iterator[str]:
    yield f"add chain {_TABLE} queries {{ type filter hook input priority 1000; }}"
    yield f"add chain {_TABLE} answers {{ type filter hook output priority -350; }}"
    for protocol in ("udp", "tcp"):
        yield f"add rule {_TABLE} queries ip daddr @lease {protocol} dport {port} drop"
        yield f"add rule {_TABLE} queries ip daddr @lease {protocol} dport {DNS_PORT} {protocol} dport set {port}"
        yield f"add rule {_TABLE} answers ip saddr @lease {protocol} sport {port} {protocol} sport set {DNS_PORT}"


def _dnat_rules(gateway: str, port: int) -> Iterator[str]:
    yield f"add chain {_TABLE} queries {{ type nat hook prerouting priority -140; }}"
    for protocol in ("udp", "tcp"):
        yield f"add rule {_TABLE} queries ip daddr @lease {protocol} dport {DNS_PORT} dnat to {gateway}:{port}"


def _is_served_by_pods(address: str, informers: InformerFactory) -> bool:
    services, slices = (informers.informer(kind).lister.list() for kind in (SERVICES, ENDPOINTSLICES))
    ports = service_ports(services, slices, "", "")
    return any(endpoint.node for port in ports if address in port.addresses for endpoint in port.endpoints)


def _pod_networks(layout: Layout, settings: ClusterSettings) -> list[_PodNetwork]:
    if os.geteuid() != 0:
        keeper = ensure_keeper(layout)
        return [_PodNetwork(settings.gateway, Path(f"/proc/{keeper}/ns/net"), sockets_inside(keeper))]
    further = {node.settings.gateway: node.network_namespace for node in running_nodes(layout, settings)}
    return [
        _PodNetwork(settings.gateway),
        *(_PodNetwork(gateway, path, partial(open_socket, path, socket.AF_INET)) for gateway, path in further.items()),
    ]


async def _serve(layout: Layout, settings: ClusterSettings, networks: list[_PodNetwork]) -> int:
    """Serve until released. While no API server runs, the answers come from the informers' caches."""
    client = connect(load_file(layout.kubeconfig).client_config(), user_agent="sextant-standby-dns")
    informers = InformerFactory(client)
    dns = ClusterDNS(
        informers.informer(SERVICES),
        informers.informer(ENDPOINTSLICES),
        network_config(settings).domain,
        settings.gateway,
        port=0,
        aliases=[settings.dns_address],
        sockets=networks[0].sockets,
        client=client,
        further=[(network.gateway, network.sockets) for network in networks[1:]],
    )
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(client.close)
        host = await stack.enter_async_context(StandaloneHost("standby DNS"))
        host.spawn(informers.run(), name="informers")
        await informers.wait_synced(SYNC_SECONDS)
        stack.push_async_callback(dns.stop)
        await dns.start(host)
        if _is_served_by_pods(settings.dns_address, informers):  # they keep running
            networks = []
        for network, port in zip(networks, dns.ports, strict=False):
            await network.divert(settings.dns_address, port)
            stack.callback(network.forget_translations)
            stack.push_async_callback(network.nft, _REMOVAL)
        os.write(sys.stdout.fileno(), _READY)
        while not await asyncio.to_thread(_is_released_soon, layout):
            for network in networks:
                await network.nft(network.lease(settings.dns_address))
        for network in networks:
            await network.nft(f"flush chain {_TABLE} queries\n")
        await host.clock.sleep(DRAIN_SECONDS)
    return exit_codes.OK


def _is_released_soon(layout: Layout) -> bool:
    """Whether standard input has ended and pods need no standby. It waits up to the lease's next renewal."""
    for _ in range(int(RENEW_SECONDS / _POLL_SECONDS)):
        if select.select([sys.stdin], [], [], 0)[0] and not _is_needed(layout):
            return True
        time.sleep(_POLL_SECONDS)
    return False


def _main(layout: Layout) -> int:
    if not SupervisorLock(_lock_file(layout)).acquire():
        raise SextantError("another standby runs")
    settings = load_settings(layout) or ClusterSettings()
    networks = _pod_networks(layout, settings)  # before any thread starts, which would forbid joining a user namespace
    logs.configure(format="text", level="info")
    return run_loop(_serve(layout, settings, networks))


if __name__ == "__main__":
    sys.exit(_main(Layout(Path(sys.argv[1]))))
