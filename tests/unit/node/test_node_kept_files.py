"""Which containers get the same writable layer, and what is said of a runtime that keeps none."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

from sextant._shared.cri.annotations import KEPT_LAYER
from sextant._shared.kube.kinds.docker_annotations import FILES_OF, KEEP_FILES
from sextant._systems.kubernetes.node.lifecycle.docker_features import request_features
from sextant._tools.project.deploying.node_support import check_node_support


def pod(namespace, uid, *, kept="web", files_of=""):
    metadata = {"name": "p", "namespace": namespace, "uid": uid, "annotations": {KEEP_FILES: kept, FILES_OF: files_of}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": metadata,
        "spec": {"containers": [{"name": "web", "image": "i"}]},
    }


def layer(obj):
    config = {"annotations": {}}
    request_features(obj, obj["spec"]["containers"][0], config, {}, Path())
    return config["annotations"].get(KEPT_LAYER)


def test_a_layer_is_shared_only_on_request_and_within_a_namespace():
    own = layer(pod("shop", "1"))
    assert layer(pod("shop", "2", files_of="1")) == own
    assert own not in (layer(pod("shop", "2")), layer(pod("other", "2", files_of="1")))
    assert layer(pod("shop", "1", kept="db")) is None


async def test_another_runtime_is_warned_of():
    nodes = [
        {"metadata": {"name": name}, "status": {"nodeInfo": {"containerRuntimeVersion": runtime}}}
        for name, runtime in (("a", "sextant://1"), ("b", "containerd://2"))
    ]
    client = Mock(list=AsyncMock(return_value={"items": nodes}))
    (warning,) = await check_node_support(client, [pod("shop", "1")], Mock())
    assert warning.startswith("the node b runs containerd://2: there, a container that restarts loses")
