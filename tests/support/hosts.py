"""A host of a test's own: network and mount namespaces that one thread enters, with all that it starts.

Tests may change its routes, firewall and sysctls, hide kernel features and put mock programs on its ``PATH``.
"""

import asyncio
import contextlib
import ctypes
import functools
import inspect
import os
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings
from sextant._cluster.wiring.nodeconfig import node_config, runtime_config
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.containers.runtime.net.bridge import BridgeNetwork
from sextant._systems.kubernetes.node.net.network import NodeNetwork
from tests.support.clusters import why_no_node

_CLONE_NEWNS, _CLONE_NEWNET = 0x20000, 0x40000000
needs_own_host = [pytest.mark.root, pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())]


def on_own_host(test: Callable) -> Callable:
    """Run a test, plain or async, on a host that has only a loopback interface."""

    def run(arguments: dict) -> None:
        if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNS | _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "unshare")
        sh("mount --make-rprivate /; ip link set lo up")
        if inspect.iscoroutine(result := test(**arguments)):
            asyncio.run(result)

    @functools.wraps(test)
    def in_thread(**arguments) -> None:
        with ThreadPoolExecutor(1) as thread:
            thread.submit(run, arguments).result()

    return in_thread


def sh(script: str, netns: Path | None = None) -> str:
    """Run a script on the test's host, or in the network namespace ``netns``, and return its output."""
    assert not Path("/proc/thread-self/ns/net").samefile("/proc/self/ns/net"), "not @on_own_host"
    enter = ["nsenter", f"--net={netns}"] if netns else []
    done = subprocess.run([*enter, "sh", "-ec", script], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def new_netns(path: Path) -> Path:
    """Make a network namespace that lasts as long as the test's host."""
    sh(f"touch {path}; unshare --net={path} ip link set lo up")
    return path


def mock_program(monkeypatch: pytest.MonkeyPatch, directory: Path, name: str, script: str) -> None:
    """Put a shell script first on ``PATH``."""
    (directory / "bin").mkdir(exist_ok=True)
    (directory / "bin" / name).write_text(f"#!{shutil.which('sh')}\n{script}\n")
    (directory / "bin" / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory / 'bin'}:{os.environ['PATH']}")


def unload_bridge_netfilter() -> str:
    """Make the host behave as if ``br_netfilter`` were not loaded, and return the script that loads it."""
    sh("for name in iptables ip6tables; do echo 0 > /proc/sys/net/bridge/bridge-nf-call-$name; done")
    sh("mount -t tmpfs -o size=4k none /proc/sys/net/bridge")
    return "umount /proc/sys/net/bridge; echo 1 > /proc/sys/net/bridge/bridge-nf-call-iptables"


def uplink(directory: Path, mtu: int = 1500) -> Path:
    """Give the host 192.0.2.2 and a default route to 192.0.2.1, and return the network namespace of that router."""
    router = new_netns(directory / "router")
    sh(f"""ip link add eth0 mtu {mtu} up type veth peer name eth0 netns {router}
        ip address add 192.0.2.2/24 dev eth0; ip route add default via 192.0.2.1""")
    sh("ip address add 192.0.2.1/24 dev eth0; ip link set eth0 up", router)
    return router


def other_network(link: str, address: str) -> None:
    """Give the host a link of another program, such as Podman's bridge."""
    sh(
        f"""ip link add {link} up type veth peer name {link}-p; ip link set {link}-p up
        ip address add {address} dev {link}"""
    )


class Listed:
    """An informer whose objects never change."""

    def __init__(self, *objects: dict) -> None:
        self.lister = self
        self._objects = objects

    def add_handler(self, _handler: object) -> None:
        """No handler is ever called."""

    def list(self) -> tuple[dict, ...]:
        return self._objects


@contextlib.asynccontextmanager
async def node_network(layout: Layout, clock: Clock | None = None) -> AsyncIterator[tuple[BridgeNetwork, NodeNetwork]]:
    """Run the pod bridge, the Service proxy and cluster DNS as the node of the cluster in ``layout`` would."""
    config = node_config(layout, load_settings(layout) or ClusterSettings()).network
    bridge = BridgeNetwork(runtime_config(layout).network, layout.runtime)
    await bridge.start()
    names = {"name": "kube-dns", "namespace": "kube-system", "labels": {"kubernetes.io/service-name": "kube-dns"}}
    ports = [{"name": "dns", "port": 53, "protocol": "UDP"}]
    service = {"metadata": names, "spec": {"clusterIP": config.dns_address, "ports": ports}}
    endpoints = {
        "metadata": names,
        "addressType": "IPv4",
        "ports": ports,
        "endpoints": [{"addresses": [config.gateway]}],
    }
    network = NodeNetwork(config, Listed(service), Listed(endpoints), "n")
    async with StandaloneHost("network", clock) as host:
        try:
            await network.start(host)
            yield bridge, network
        finally:
            await network.stop()


@contextlib.contextmanager
def listening(netns: Path | None, port: int) -> Iterator[socket.socket]:
    """Listen in the namespace ``netns``, or on the test's host."""
    with open_socket(netns, socket.AF_INET, socket.SOCK_STREAM) if netns else socket.socket() as server:
        server.bind(("", port))
        server.listen()
        yield server


def caller_seen(client: Path, address: str, server: socket.socket) -> str:
    """Connect from the namespace ``client`` to ``server`` at ``address``, and return the peer address that it sees."""
    with open_socket(client, socket.AF_INET, socket.SOCK_STREAM) as connection:
        connection.settimeout(10)
        connection.connect((address, server.getsockname()[1]))
        accepted, (peer, _) = server.accept()
        accepted.close()
        return peer
