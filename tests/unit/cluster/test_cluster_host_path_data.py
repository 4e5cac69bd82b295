"""What pods write to a host path outlives the cluster, also where a node's directory stands in for that path."""

from pathlib import Path
from types import SimpleNamespace

import click
import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.supervision import backups
from sextant._cluster.supervision.node_setup import require_no_host_path_data
from sextant._systems.kubernetes.node.volumes.hostpaths import HostPaths


def mounted(root, host_path):
    """Return the directory that a pod of the node in ``root`` gets for a host path."""
    (root / "node/volumes").mkdir(parents=True, exist_ok=True)
    mount = {"hostPath": host_path, "containerPath": "/m", "propagation": "PROPAGATION_BIDIRECTIONAL"}
    directory = Path(HostPaths(root / "node", root / "logs/pods").container_mounts([mount])[0]["hostPath"])
    assert directory.is_relative_to(root)
    return directory


@pytest.mark.parametrize("node", ["", "nodes/2"])
@pytest.mark.parametrize("host_path", ["/", "/var", "/var/log", "/var/lib"])
def test_forget_keeps_them_for_the_next_cluster(tmp_path, node, host_path):
    (mounted(tmp_path / node, host_path) / "positions.db").write_text("42")
    backups.forget(Layout(tmp_path))
    assert [path.name for path in (tmp_path / node / "node").iterdir()] == ["host-views"]
    assert (mounted(tmp_path / node, host_path) / "positions.db").read_text() == "42"


def test_forget_keeps_the_state_of_an_added_nodes_daemons(tmp_path):
    (tmp_path / "nodes/2/runtime").mkdir(parents=True)
    state = tmp_path / "nodes/2/node/daemon-state/var/lib/agent"
    state.mkdir(parents=True)
    (state / "db").write_text("42")
    backups.forget(Layout(tmp_path))
    assert (state / "db").read_text() == "42"
    assert not (tmp_path / "nodes/2/runtime").exists()


def test_forget_leaves_nothing_if_pods_wrote_nothing(tmp_path):
    mounted(tmp_path / "data", "/")
    backups.forget(Layout(tmp_path / "data"))
    assert not (tmp_path / "data").exists()


def test_a_node_that_has_them_is_not_removed(tmp_path):
    node, directory = SimpleNamespace(name="two", layout=Layout(tmp_path)), mounted(tmp_path, "/var/log")
    require_no_host_path_data(node)
    (directory / "positions.db").write_text("42")
    with pytest.raises(click.ClickException, match="pods have data in its own /var/log"):
        require_no_host_path_data(node)
