"""Two clusters on one machine, and pods that outlive their cluster's processes."""

import os
import socket
import subprocess
import sys

import click
import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import POD_BRIDGE, ClusterSettings, load_settings, save_settings
from sextant._cluster.supervision import node_resources, preflight, startup
from sextant._cluster.supervision.ports import PortInUseError
from sextant._systems.kubernetes.node.net import routes
from sextant._tools.cli.commands import down

SETTINGS = ClusterSettings(node_name="n")


@pytest.fixture
def layout(tmp_path):
    found = Layout(tmp_path / "own").create()
    save_settings(found, SETTINGS)
    return found


@pytest.fixture
def first(tmp_path, monkeypatch):
    """A cluster whose node runs, as the kernel shows it."""
    found = Layout(tmp_path / "the first").create()
    save_settings(found, SETTINGS)
    row = "0000: 00000002 00000000 00010000 0001 01 4711"
    (tmp_path / "unix").write_text(f"{row}\n{row} @abstract\n{row} {found.cri_socket}\n")
    monkeypatch.setattr(node_resources, "UNIX_SOCKETS", tmp_path / "unix")
    monkeypatch.setattr(socket, "if_nameindex", lambda: [(2, POD_BRIDGE)])
    return found


@pytest.fixture
def torn_down(monkeypatch):
    """The clusters whose containers and network ``down`` removes; this machine's own network is left alone."""
    layouts: list[Layout] = []
    monkeypatch.setattr("sextant._cluster.shutdown.stop_containers", layouts.append)
    return layouts


@pytest.fixture
def with_pod(layout):
    """The cluster, beside a process with the command line of a pod's monitor."""
    sandbox = layout.runtime / "sandboxes" / "a"
    sandbox.mkdir(parents=True)
    program = "import sys; print(flush=True); sys.stdin.read()"
    words = [sys.executable, "-S", "-c", program, "runtime/monitor/main.py", str(sandbox)]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as monitor:
        assert monitor.stdout is not None
        monitor.stdout.readline()
        yield layout


@pytest.mark.root
def test_a_second_node_is_refused(layout, first):
    with pytest.raises(click.ClickException, match="the first has this machine's pod network"):
        preflight.require_node(SETTINGS, layout)
    preflight.require_node(SETTINGS, first)
    preflight.require_node(ClusterSettings(node=False), layout)


@pytest.mark.root
def test_down_leaves_the_network_of_another_cluster(cli, layout, first, torn_down):
    for one in (layout, first):
        assert cli("down", "--data-dir", one.root).code == 0
    assert torn_down == [first]


@pytest.mark.root
def test_down_stops_pods_of_an_earlier_start(cli, with_pod, torn_down):
    save_settings(with_pod, ClusterSettings(node=False))
    cli("down", "--data-dir", with_pod.root)
    assert torn_down == [with_pod]


@pytest.mark.root
@pytest.mark.parametrize("case", ["left", "never a node", "no bridge", "another's node", "another's pods"])
def test_down_removes_only_the_bridge_that_an_earlier_start_left(cli, layout, first, torn_down, monkeypatch, case):
    save_settings(layout, ClusterSettings(node=False))
    monkeypatch.setattr(routes, "_ip", lambda *_: [{"ifname": "veth1"}] if case == "another's pods" else [])
    if case != "never a node":
        (layout.runtime / "network").mkdir(parents=True)
    if case != "another's node":
        first.cluster_file.unlink()
    if case == "no bridge":
        monkeypatch.setattr(socket, "if_nameindex", list)
    assert cli("down", "--data-dir", layout.root).code == 0
    assert torn_down == ([layout] if case == "left" else [])


def test_down_ends_the_namespaces_of_an_earlier_rootless_start(cli, layout, monkeypatch):
    save_settings(layout, ClusterSettings(node=False))
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr("sextant._cluster.rootless.node.stop_node", (stopped := []).append)
    assert down.down.callback(layout.root) == 0
    assert stopped == [layout]


def test_volumes_in_use_are_neither_copied_nor_deleted(cli, with_pod, tmp_path):
    assert "its containers still run" in cli("status", "--data-dir", with_pod.root).out
    for words in (["backup", tmp_path / "b.tar"], ["forget", "--yes"]):
        assert "runs: stop it with" in cli(*words, "--data-dir", with_pod.root).err


def test_a_name_that_no_node_can_have_is_refused_before_the_start(layout):
    with pytest.raises(click.ClickException, match=r"'my_laptop'.*--node-name"):
        preflight.require_node(ClusterSettings(node_name="my_laptop"), layout)


def test_a_node_keeps_its_name_when_the_host_is_renamed(cli, tmp_path, monkeypatch):
    monkeypatch.setattr(preflight, "can_run_node", lambda: True)
    monkeypatch.setattr(preflight, "require_free", lambda *_: None)
    monkeypatch.setattr(startup, "start_detached", lambda *_: 0)
    monkeypatch.setattr(socket, "if_nameindex", list)
    for host in ("Old", "new"):
        monkeypatch.setattr(socket, "gethostname", lambda host=host: host)
        assert cli("up", "--detach", "--data-dir", tmp_path).code == 0
    assert load_settings(Layout(tmp_path)) == ClusterSettings(node_name="old")


def test_advice_for_one_port_keeps_the_other(layout):
    with (
        socket.create_server(("127.0.0.1", 0)) as taken,
        pytest.raises(PortInUseError, match="up --kubelet-port 11250 --port "),
    ):
        preflight.require_ports(ClusterSettings(port=taken.getsockname()[1], kubelet_port=11250), layout)
