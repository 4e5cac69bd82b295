"""Waiting for a rollout on a machine so slow that connections to the API server time out."""

import pytest

from sextant._shared.kube.client.resources import PODS, SERVICEACCOUNTS
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.project.deploying.applying import Applied
from sextant._tools.project.deploying.rollout import Rollout
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("cause", "seconds", "outcome"),
    [
        (TimeoutError(), 600, DevError),
        (ConnectionResetError(), 600, DevError),
        (TimeoutError(), -1, TransportError),
        (ConnectionRefusedError(), 600, TransportError),
    ],
    ids=["in time", "reset", "too late", "refused"],
)
async def test_only_a_busy_server_is_tried_again_and_only_in_time(monkeypatch, cause, seconds, outcome):
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        await client.create(SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
        spec = {"containers": [{"name": "app", "image": "shop:1"}]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shop", "namespace": "default"}, "spec": spec}
        workloads.mark_objects([pod], "shop")
        applied = Applied(PODS, await client.create(PODS, pod, "default"), None)
        waiting = {"reason": "InvalidImageName", "message": "no such image"}
        status = {"containerStatuses": [{"name": "app", "state": {"waiting": waiting}}]}
        await client.patch(PODS, "shop", {"status": status}, "default", subresource="status")

        async def fail_once(*_):
            monkeypatch.undo()
            raise TransportError("cannot connect", sent=isinstance(cause, ConnectionResetError)) from cause

        monkeypatch.setattr(type(client), "get", fail_once)
        with pytest.raises(outcome, match=r"InvalidImageName|no such image|cannot connect"):
            await Rollout(client, "shop", [applied], print).wait(seconds)
