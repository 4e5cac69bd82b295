"""Operating a cluster spares what clients of containerd's and etcd's APIs have stored."""

from unittest.mock import Mock

import pytest

from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings
from sextant.cluster.supervision import reserve
from sextant.cluster.upgrade import procedure
from sextant.foundation.errors import SextantError
from sextant.runtime._containerd.records import Records
from sextant.runtime.image import snapshots
from sextant.store.disk.segment import Header


def test_a_full_disk_costs_only_the_writable_layers_of_pods(tmp_path, monkeypatch):
    monkeypatch.setattr(reserve, "is_full", lambda _: True)
    monkeypatch.setattr(snapshots, "unmount", Mock())  # which needs root
    snapshotter = snapshots.Snapshotter(tmp_path / "runtime/snapshots", use_overlay=False)
    roots = [snapshotter.prepare(key, "") for key in ("of-a-pod", "containerd/of-a-client")]
    (volume := tmp_path / "runtime/containers/of-a-pod/volumes/0").mkdir(parents=True)
    reserve.make_room(Layout(tmp_path))
    assert [root.exists() for root in (*roots, volume)] == [False, True, False]


def test_a_rollback_names_what_the_earlier_release_would_delete_or_refuse(tmp_path, monkeypatch):
    monkeypatch.setattr(procedure, "lost_protections", lambda *_: [])
    monkeypatch.setattr(procedure, "stop_systems", stop := Mock())
    layout = Layout(tmp_path)
    layout.store.mkdir()
    (layout.store / "00000001.log").write_bytes(Header(1, 1, 0, 0).encode(1))
    records = Records(layout.runtime / "containerd")
    records.table("image").put("k8s.io", "of-a-pod", {"criImage": "sha256:1"})
    procedure.prepare_rollback(layout, ClusterSettings(), force=False)

    (layout.store / "00000002.log").write_bytes(Header(1, 1, 0, 1).encode(2))
    records.table("container").put("default", "db", {})
    records.table("image").put("default", "app:1", {"criImage": ""})
    with pytest.raises(SextantError, match=r"(?s)00000002.log.*container db.*image app:1.*nothing was stopped"):
        procedure.prepare_rollback(layout, ClusterSettings(), force=False)
    assert stop.call_count == 1
    procedure.prepare_rollback(layout, ClusterSettings(), force=True)
    assert stop.call_count == 2
