"""A node of an older release ignores the annotations for Compose, and ``dev`` says so."""

from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.kube.apimachinery.status import failure
from sextant._shared.kube.kinds import docker_annotations
from sextant._systems.kubernetes.node.machine.registration import Health, NodeInfo, node_status
from sextant._tools.project.deploying.node_support import check_node_support
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads


async def test_a_user_who_may_not_list_nodes_still_deploys_what_keeps_its_files(tmp_path):
    client = Mock(list=AsyncMock(side_effect=failure(403, "Forbidden", "refused")))
    metadata = {"name": "web", "annotations": {"sextant.dev/keep-files": "web"}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": []}}
    (warning,) = await check_node_support(client, [pod], Layout(tmp_path))
    assert "it is not checked" in warning


async def test_a_node_that_would_leave_a_tmpfs_open_to_all_is_refused(tmp_path):
    status = node_status(NodeInfo("old", "127.0.0.1", 1, "10.244.0.0/24", tmp_path), {}, [], Health())
    client = Mock(list=AsyncMock(return_value={"items": [{"metadata": {"name": "old"}, "status": status}]}))
    deployment, _ = workloads.generate_workload("web", 80)
    deployment["spec"]["template"]["metadata"]["annotations"] = {docker_annotations.TMPFS_OWNERS: "t=1:2:700"}
    status["nodeInfo"]["containerRuntimeVersion"] = "sextant://1"
    assert await check_node_support(client, [deployment], Layout(tmp_path)) == []

    status["nodeInfo"]["containerRuntimeVersion"] = "containerd://2"
    with pytest.raises(DevError, match=r"nothing is deployed.*containerd://2.*tmpfs.*deployment/web"):
        await check_node_support(client, [deployment], Layout(tmp_path))
    status["declaredFeatures"].remove(docker_annotations.TMPFS_FEATURE)
    with pytest.raises(DevError, match=r"older Sextant.*tmpfs-owners, which deployment/web needs"):
        await check_node_support(client, [deployment], Layout(tmp_path))
