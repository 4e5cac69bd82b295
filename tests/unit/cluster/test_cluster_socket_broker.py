"""Dialing a rootless pod network. A loopback range stands for it, and a source address marks the broker's sockets."""

import asyncio
import errno
import os
import socket
import stat
import sys
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from sextant._cluster import outbound
from sextant._cluster.layout import Layout
from sextant._cluster.rootless import socket_broker
from sextant._cluster.rootless.socket_broker import SocketBroker
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.supervision import host_checks
from sextant._cluster.supervision.startup import parts_of
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.unix_sockets import short_address
from sextant._shared.wire import pod_network
from sextant._shared.wire.dialer import connect
from sextant._shared.wire.pod_network import POD_NETWORK_VARIABLE
from sextant._systems.kubernetes.node.net.routes import Route

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")

POD, BROKERED = "127.7.0.5", "127.7.0.1"


@pytest.fixture
def path(tmp_path, monkeypatch) -> Path:
    directory = tmp_path / ("deep,=" * 30)
    directory.mkdir()
    monkeypatch.setenv(POD_NETWORK_VARIABLE, f"127.6.0.0/16,127.7.0.0/16={directory}/broker.sock")
    return directory / "broker.sock"


@pytest.fixture
def pod():
    with socket.create_server((POD, 0)) as server:
        server.setblocking(False)
        yield server


def marked_socket() -> socket.socket:
    made = socket.socket()
    made.bind((BROKERED, 0))
    return made


def broker(path, make=marked_socket):
    return running({"broker": SocketBroker(path, make)})


async def source_of(server: socket.socket, *addresses: str) -> str:
    transport, _ = await connect(asyncio.Protocol, *server.getsockname(), addresses=addresses)
    transport.close()
    return transport.get_extra_info("sockname")[0]


@pytest.mark.parametrize("addresses", [(), (f"::ffff:{POD}",), ("127.7.0.9", POD)])
async def test_a_pod_is_dialed_with_the_brokers_socket(path, pod, addresses):
    async with broker(path):
        assert await asyncio.gather(*(source_of(pod, *addresses) for _ in range(10))) == [BROKERED] * 10
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert not path.exists()


async def test_other_addresses_need_no_broker(path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert await source_of(server) == "127.0.0.1"


@pytest.mark.parametrize("addresses", [(), (f"::ffff:{POD}",), ("127.7.0.9", POD)])
async def test_without_a_broker_the_hosts_network_is_not_tried(path, pod, addresses):
    with pytest.raises(OSError, match="rootless pod network is unreachable"):
        await source_of(pod, *addresses)
    with pytest.raises(BlockingIOError):
        pod.accept()


async def test_a_hung_broker_times_out_and_its_successor_serves(path, pod, monkeypatch):
    with socket.socket(socket.AF_UNIX) as hung, short_address(path) as address, monkeypatch.context() as patch:
        patch.setattr(pod_network, "ANSWER_SECONDS", 0.01)
        hung.bind(address)
        hung.listen()
        with pytest.raises(OSError, match="no answer"):
            await source_of(pod)
    async with broker(path):
        assert await source_of(pod) == BROKERED


async def test_the_broker_outlasts_a_failure_and_a_client_that_leaves(path, pod):
    failures = [OSError(errno.EMFILE, "Too many open files")]

    def make():
        if failures:
            raise failures.pop()
        return marked_socket()

    async with broker(path, make):
        with pytest.raises(OSError, match=r"node-listeners\.log"):
            await source_of(pod)
        with socket.socket(socket.AF_UNIX) as leaving, short_address(path) as address:
            leaving.connect(address)
        assert await source_of(pod) == BROKERED


@pytest.mark.parametrize("setting", ["127.7.0.0/16", "pods=/broker.sock", "=/broker.sock"])
async def test_an_invalid_setting_dials_nothing(pod, monkeypatch, setting):
    monkeypatch.setenv(POD_NETWORK_VARIABLE, setting)
    with pytest.raises(OSError, match="is not CIDR"):
        await source_of(pod)


@pytest.mark.parametrize(("user", "has_node"), [(1000, True), (1000, False), (0, True)])
def test_only_the_systems_outside_a_rootless_node_use_the_broker(tmp_path, monkeypatch, user, has_node):
    monkeypatch.setattr(os, "geteuid", lambda: user)
    monkeypatch.setattr(socket_broker, "read_routes", list)
    layout, settings = Layout(tmp_path).create(), ClusterSettings(node=has_node, service_cidr="10.50.0.0/20")
    save_settings(layout, settings)
    parts = parts_of(layout, settings)
    told = {part.name: (part.default_environment | part.environment).get(POD_NETWORK_VARIABLE) for part in parts}
    expected = f"10.88.0.0/16,10.50.0.0/20={tmp_path}/run/pod-network.sock" if user and has_node else None
    assert told["control-plane"] == told["metrics"] == told["telemetry"] == expected
    assert not told.get("node")


@pytest.mark.parametrize(
    ("network", "link", "brokered"),
    [
        ("10.88.0.0/16", "podman0", "10.96.0.0/16"),
        ("10.0.0.0/8", "vpn0", None),
        ("10.88.0.0/16", "sextant0", "10.88.0.0/16,10.96.0.0/16"),
    ],
)
def test_a_network_of_the_machine_stays_reachable(tmp_path, monkeypatch, network, link, brokered):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    for module in (socket_broker, host_checks):
        monkeypatch.setattr(module, "read_routes", lambda: [Route(IPv4Network(network), link)])
    layout, settings = Layout(tmp_path), ClusterSettings(node=True)
    setting = socket_broker.pod_network_environment(layout, settings).get(POD_NETWORK_VARIABLE)
    assert setting == (brokered and f"{brokered}={layout.pod_network_socket}")
    assert (POD_NETWORK_VARIABLE in str(host_checks.host_conflicts(layout, settings))) is (link != "sextant0")


def test_an_external_store_inside_the_ranges_is_dialed_on_the_machines_network(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(socket_broker, "read_routes", list)
    store = "etcd://localhost:2379,https://10.96.3.4:2379,[::1]:2379?ca=/ca.pem"
    settings = ClusterSettings(node=True, pod_cidr="127.0.0.0/24", store=store)
    environment = socket_broker.pod_network_environment(Layout(tmp_path), settings)
    monkeypatch.setenv(POD_NETWORK_VARIABLE, environment[POD_NETWORK_VARIABLE])
    addresses = ["127.0.0.1", "127.0.0.2", "10.96.3.4", "10.96.3.5"]
    assert list(filter(pod_network.pod_route, addresses)) == ["127.0.0.2", "10.96.3.5"]


def test_the_variable_is_saved_with_the_cluster(tmp_path, monkeypatch):
    monkeypatch.setenv(POD_NETWORK_VARIABLE, "10.88.0.0/16=/broker.sock")
    outbound.save(Layout(tmp_path))
    monkeypatch.delenv(POD_NETWORK_VARIABLE)
    assert outbound.effective(Layout(tmp_path))[POD_NETWORK_VARIABLE] == "10.88.0.0/16=/broker.sock"
