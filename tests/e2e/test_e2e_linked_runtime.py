"""Images and containers can be kept on another disk, behind a link."""

import sys

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.node_resources import has_running_pods
from sextant._systems.containers.runtime.system.mounts import mount_points
from tests.support.clusters import CHECKOUT, IMAGE, Cluster, needs_kubectl, needs_node, network_namespace, own_namespace

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.long, pytest.mark.timeout(400)]


def test_pods_run_and_stop_with_a_linked_runtime_directory(tmp_path):
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path, prefix)
        layout = Layout(cluster.data_dir).create()
        layout.runtime.symlink_to(layout.runtime.rename(tmp_path / "disk"))
        image = str(tmp_path / "hello.tar")
        assert cluster.run([sys.executable, str(CHECKOUT / "examples/01-hello/build"), image]).code == 0
        try:
            cluster.start("--only", "node", "--node-name", "one")
            assert cluster.sextant("image load", image).code == 0
            with own_namespace(cluster, "linked") as kubectl:
                kubectl.ok(f"run hello --image {IMAGE}")
                kubectl.ok("wait --for=condition=Ready pod/hello --timeout=80s")
                assert has_running_pods(layout)
        finally:
            cluster.stop()
    assert not has_running_pods(layout)
    assert [point for point in mount_points() if point.is_relative_to(tmp_path)] == []
