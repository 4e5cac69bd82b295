"""Which pods count as the holders of a node's ports."""

import pytest

from sextant._systems.kubernetes.node.net.holders import PortHolders


@pytest.mark.parametrize("host_network", [False, True])
def test_a_mirror_pod_holds_no_port(host_network: bool) -> None:
    pods = [
        {
            "metadata": {"namespace": "default", "name": name, "annotations": annotations},
            "spec": {
                "hostNetwork": host_network,
                "containers": [{"name": "main", "ports": [{"containerPort": port, "hostPort": port}]}],
            },
        }
        for name, port, annotations in (("web", 8080, {}), ("mirror", 8081, {"kubernetes.io/config.mirror": ""}))
    ]
    assert PortHolders(lambda: pods).pods_by_port(["127.0.0.1"]) == {(8080, "TCP"): "the pod default/web"}
