"""``maxPods`` and ``--max-pods``: which one counts, and what the pod network has room for."""

import sys

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision.pod_limit import require_room_for_pods
from sextant._cluster.wiring.nodeconfig import node_config
from sextant._shared.foundation.reporting import CommandError
from sextant._systems.kubernetes.node.machine.capacity import NodeCapacity
from sextant._systems.kubernetes.node.pod.admission import lacking

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a node")


def layout_with(tmp_path, kubelet):
    (tmp_path / "kubelet.yaml").write_text(kubelet)
    return Layout(tmp_path).create()


@pytest.mark.parametrize(
    ("kubelet", "flag", "expected"),
    [("{}", 0, 110), ("maxPods: 0", 0, 110), ("maxPods: 3", 0, 3), ("maxPods: 3", 200, 200)],
)
def test_the_flag_overrides_the_file(tmp_path, kubelet, flag, expected):
    config = node_config(layout_with(tmp_path, kubelet), ClusterSettings(max_pods=flag))
    assert NodeCapacity(config.kubelet, tmp_path, None).allocatable()["pods"] == expected


@pytest.mark.parametrize(
    ("settings", "room", "cause"),
    [
        ({}, 1021, "a node's bridge has ports for 1021 pods"),
        ({"nodes": 2}, 251, "10.89.254.0/24 of the node a-2 has addresses for 251 pods"),
        ({"pod_cidr": "10.88.0.0/24"}, 251, "10.88.0.0/24 of the node a has addresses for 251 pods"),
    ],
)
def test_a_limit_beyond_the_pod_network_is_refused(tmp_path, settings, room, cause):
    layout = layout_with(tmp_path, f"maxPods: {room + 1}")
    require_room_for_pods(layout, ClusterSettings(node_name="a", max_pods=room, **settings))
    with pytest.raises(CommandError, match=f"maxPods: {room + 1} in kubelet.yaml is too high: .*{cause}"):
        require_room_for_pods(layout, ClusterSettings(node_name="a", **settings))


def test_a_full_node_names_the_setting():
    pod = {"spec": {"containers": []}}
    rejection = lacking(pod, [pod], {"status": {"allocatable": {"pods": "1"}}})
    assert "used: 1, capacity: 1 (see maxPods" in rejection.message
