"""What ``sextant dev`` says when the disk is full."""

import errno

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.images.building.steps import BuildError
from sextant._shared.kube.client.resources import NODES, PODS, SERVICEACCOUNTS
from sextant._tools.project.deploying.applying import Applied
from sextant._tools.project.deploying.rollout import Rollout
from sextant._tools.project.deploying.target import explain_full_disk
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.simulation.cluster import Cluster, ClusterOptions


@pytest.mark.parametrize(
    "error",
    [
        OSError(errno.ENOSPC, "No space left on device"),
        BuildError("building failed: write /a: no space left on device"),
    ],
)
def test_a_build_on_a_full_disk_names_the_directory_and_a_remedy(tmp_path, error):
    with pytest.raises(DevError) as raised, explain_full_disk(Layout(tmp_path)):
        raise error
    cause, advice = str(raised.value).splitlines()
    assert cause == str(error)
    assert f"stored in {tmp_path}:" in advice
    assert f"image prune --data-dir {tmp_path}" in advice


def test_other_build_errors_pass_unchanged(tmp_path):
    with pytest.raises(BuildError, match=r"^exit status 3$"), explain_full_disk(Layout(tmp_path)):
        raise BuildError("exit status 3")


@pytest.mark.slow
async def test_an_unscheduled_pod_is_explained_by_node_pressure():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        await client.create(SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
        statuses = {"Ready": "True", "DiskPressure": "True", "MemoryPressure": "False"}
        conditions = [{"type": kind, "status": status} for kind, status in statuses.items()]
        await client.create(NODES, {"metadata": {"name": "n1"}, "status": {"conditions": conditions}})
        spec = {"containers": [{"name": "app", "image": "shop:1"}], "schedulingGates": [{"name": "wait"}]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shop", "namespace": "default"}, "spec": spec}
        workloads.mark_objects([pod], "shop")
        applied = Applied(PODS, await client.create(PODS, pod, "default"), None)
        with pytest.raises(DevError, match=r"not scheduled: .*\(node n1 has DiskPressure, which"):
            await Rollout(client, "shop", [applied], print).wait(0)
