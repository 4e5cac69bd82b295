"""A real cluster whose data directory is moved, and whose disks are away."""

import subprocess
import sys

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.stores import store_inventory
from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(450)]

DATABASE = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: rows}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: rows, persistentVolumeClaim: {claimName: rows}}]
  containers:
    - name: db
      image: sextant.local/hello:1
      command: [sh, -c, "echo row >> /data/rows; echo started; sleep 1000"]
      volumeMounts: [{name: rows, mountPath: /data}]
"""


def test_a_moved_cluster_starts_only_with_its_data(tmp_path):
    (tmp_path / "a").mkdir()
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path / "a", prefix)
        try:
            cluster.start("--with", "registry", "--node-name", "node")
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
            assert cluster.sextant("image load", str(tmp_path / "hello.tar"), timeout=100).code == 0
            kubectl = Kubectl(cluster, "default")
            kubectl.ok("wait --for=create serviceaccount/default --timeout=30s")
            kubectl.apply(DATABASE)
            until(lambda: "started" in kubectl("get --raw /telemetry/v1/logs --request-timeout=20s").out)
            until(lambda: "directory-created" in kubectl.ok("get pv -o yaml"))
            until((cluster.data_dir / "registry/registry-format").exists)
            cluster.stop()

            cluster = Cluster(cluster.root.rename(tmp_path / "b"), prefix)
            layout = Layout(cluster.data_dir)
            assert {"store", "node", "mesh", "metrics", "telemetry", "registry"} <= set(
                store_inventory(layout).entries()
            )
            layout.store.rename(tmp_path / "store")
            refused = cluster.sextant("up", "--detach", timeout=100)
            assert (refused.code, f"{layout.store} is missing" in refused.err) == (1, True)
            (tmp_path / "store").rename(layout.store)

            (volume,) = layout.node.glob("volumes/pvc-*")
            volume.rename(tmp_path / "volume")
            volume.mkdir()
            cluster.start()
            kubectl = Kubectl(cluster, "default")
            until(lambda: f"start-afresh {volume}" in kubectl.ok("get events"))
            assert not any(volume.iterdir())
            assert cluster.sextant("start-afresh", str(volume)).code == 0
            until((volume / "rows").exists, 120)
            assert "started" in kubectl.ok("get --raw /telemetry/v1/logs")
            assert not (tmp_path / "a").exists()
            kubectl.ok("delete pod/db pvc/rows", timeout=100)
            until(lambda: not volume.exists())
        finally:
            cluster.stop()
