"""``sextant up --disable``: the flag, and the configurations that follow from it."""

from pathlib import Path

import click
import pytest

from sextant._cluster.bundled.parts import PARTS
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.supervision import preflight
from sextant._cluster.systems import SYSTEMS
from sextant._cluster.wiring.nodeconfig import node_config, runtime_config
from sextant._tools.cli.commands.up import settings_for, up
from tests.support.clusters import CHECKOUT

EVERY_PART = tuple(part.name for part in PARTS)


def saved(tmp_path, *disabled):
    layout, settings = Layout(tmp_path).create(), ClusterSettings(node_name="n", disabled=disabled)
    save_settings(layout, settings)
    return layout, settings


@pytest.mark.parametrize(
    ("flags", "wanted"),
    [
        ([], ("ingress",)),
        (["--enable", "ingress,flows"], ()),
        (["--disable", "ServiceLB, coredns", "--disable=cluster-dns"], ("cluster-dns", "ingress", "servicelb")),
        (["--disable", "pod-logs", "--enable", "ingress"], ("pod-logs",)),
    ],
)
def test_the_flag_adds_to_the_saved_list(flags, wanted):
    assert disabled_after(flags) == wanted


def disabled_after(flags):
    given, last = up.make_context("up", flags).params, ClusterSettings(disabled=("ingress",))
    return settings_for(last, *[None] * 7, disabled=given["disabled"], enabled=given["enabled"]).disabled


@pytest.mark.parametrize(
    ("flags", "said"), [(["--disable="], "give --enable ingress"), (["--disable=flows", "--enable=flows"], "both name")]
)
def test_flags_that_may_be_meant_otherwise_are_refused(flags, said):
    with pytest.raises(click.UsageError, match=said):
        disabled_after(flags)


def test_an_unknown_part_is_refused_with_the_valid_names():
    with pytest.raises(click.BadParameter, match=r"no bundled part 'mesh' \(valid values: cluster-dns, "):
        up.make_context("up", ["--disable", "mesh"])


def test_a_joined_node_has_no_list_of_its_own():
    with pytest.raises(click.UsageError, match="on the control plane"):
        settings_for(ClusterSettings(joined="https://192.0.2.1:6443"), *[None] * 7, disabled=("servicelb",))


def test_the_page_has_a_row_for_each_part():
    page = (CHECKOUT / "docs/reference/bundled-parts.md").read_text()
    assert [name for name in EVERY_PART if f"\n| `{name}` | " not in page] == []


def test_disabled_parts_are_left_out_of_the_node_and_the_systems(tmp_path):
    layout, settings = saved(tmp_path, *EVERY_PART)
    node = node_config(layout, settings)
    network = node.network
    assert not any((network.has_dns, network.has_network_policy, network.has_load_balancer, node.publishes_local_ports))
    assert runtime_config(layout).cni_conf_dir == layout.node / "cni/etc/net.d"
    commands = {
        system.name: " ".join(system.command(layout)) for system in SYSTEMS if system.name in ("mesh", "metrics")
    }
    assert "--existing-crds-only" in commands["mesh"]
    assert "--kube-state" not in commands["metrics"]
    assert "kube-state" not in (tmp_path / "metrics/cluster-jobs.json").read_text()


def test_the_hosts_cni_directories_are_translated_unless_the_runtime_is_told_to_read_one(tmp_path):
    layout, settings = saved(tmp_path)
    node = node_config(layout, settings)
    assert (node.cni_directories[Path("/etc/cni")], node.has_bundled_network) == (layout.node / "cni/etc", True)
    (tmp_path / "runtime.toml").write_text(
        "version = 3\n[plugins.'io.containerd.cri.v1.runtime'.cni]\nconf_dir = '/etc/cni/net.d'\n"
    )
    node = node_config(layout, settings)
    assert (node.cni_directories, node.has_bundled_network) == ({}, False)


def test_the_pod_network_is_not_changed_under_running_pods(tmp_path, monkeypatch):
    layout, settings = saved(tmp_path)
    monkeypatch.setattr(preflight, "other_node", lambda _layout: None)
    monkeypatch.setattr(preflight, "has_pod_network", lambda _layout: True)
    preflight.require_node(settings, layout)
    with pytest.raises(click.ClickException, match="sextant down"):
        preflight.require_node(ClusterSettings(node_name="n", disabled=("pod-network",)), layout)
