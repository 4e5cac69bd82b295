"""Operating a cluster spares what clients of containerd's API have stored."""

from unittest.mock import Mock

from sextant._cluster.layout import Layout
from sextant._cluster.supervision import reserve
from sextant._systems.containers.runtime.image import snapshots


def test_a_full_disk_costs_only_the_writable_layers_of_pods(tmp_path, monkeypatch):
    monkeypatch.setattr(reserve, "is_full", lambda _: True)
    monkeypatch.setattr(snapshots, "unmount", Mock())  # which needs root
    snapshotter = snapshots.Snapshotter(tmp_path / "runtime/snapshots", use_overlay=False)
    roots = [snapshotter.prepare(key, "") for key in ("of-a-pod", "containerd/of-a-client")]
    (volume := tmp_path / "runtime/containers/of-a-pod/volumes/0").mkdir(parents=True)
    reserve.make_room(Layout(tmp_path))
    assert [root.exists() for root in (*roots, volume)] == [False, True, False]
