"""``sextant up --without`` adds to the saved list."""

import click
import pytest

from sextant._cluster.ha.shared_keys import Bundle
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._tools.cli.commands.join_control_plane import JoinRequest, _settings
from sextant._tools.cli.commands.up import settings_for, up


def left_out(saved, flags):
    given = up.make_context("up", flags.split()).params
    names = ("port", "kubelet_port", "node_name", "node_ip", "only", "without", "added")
    last = ClusterSettings(without=tuple(saved.split()))
    return " ".join(settings_for(last, **{name: given[name] for name in names}).without)


@pytest.mark.parametrize(
    ("saved", "flags", "wanted"),
    [
        ("mesh", "--without node", "mesh node"),
        ("mesh metrics", "--without node --with metrics", "mesh node"),
        ("", "--without=", ""),
    ],
)
def test_what_was_off_stays_off(saved, flags, wanted):
    assert left_out(saved, flags) == wanted


def test_only_replaces_the_list():
    assert "mesh" not in left_out("mesh", "--only mesh")


def test_an_empty_value_names_the_flag_that_turns_systems_on():
    with pytest.raises(click.UsageError, match="give --with mesh,node"):
        left_out("mesh node", "--without=")


def test_a_joining_control_plane_also_leaves_out_what_its_cluster_does(tmp_path):
    bundle = Bundle(version=1, files={}, members=[], without=("mesh",), added=())
    choices = {"without": ("node",), "added": None}
    request = JoinRequest("192.0.2.1", 6443, token="", pins=(), name="n", address="192.0.2.2", choices=choices)
    assert _settings(Layout(tmp_path).create(), request, bundle).without == ("mesh", "node")
