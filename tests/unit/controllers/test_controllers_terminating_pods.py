"""A deleted pod whose node never reports its end: workloads count it, and quotas stop counting it."""

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import DEPLOYMENTS, PODS, REPLICASETS, RESOURCEQUOTAS
from sextant._shared.kube.client.rest import DeleteOptions
from tests.support.apiservers import bare_cluster

pytestmark = pytest.mark.slow

SPEC = {"nodeName": "lost", "containers": [{"name": "app", "image": "app:1"}]}


async def test_deployments_and_replica_sets_count_terminating_pods():
    labels = {"app": "web"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": SPEC}}
    async with bare_cluster(("serviceaccount-controller", "deployment-controller", "replicaset-controller")) as cluster:
        client = cluster.client()

        async def counts():
            await cluster.settle()
            owners = [(await client.list(kind))["items"][0] for kind in (DEPLOYMENTS, REPLICASETS)]
            return [owner["status"]["terminatingReplicas"] for owner in owners]

        await client.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec}, "default")
        assert await counts() == [0, 0]
        name = (await client.list(PODS))["items"][0]["metadata"]["name"]
        await client.delete(PODS, name, "default")
        assert await counts() == [1, 1]
        await client.delete(PODS, name, "default", options=DeleteOptions(grace_seconds=0))
        assert await counts() == [0, 0]


@pytest.mark.parametrize("scopes", [[], ["BestEffort"]])
async def test_a_quota_stops_counting_a_pod_after_its_grace_period(scopes):
    quota = {"metadata": {"name": "one"}, "spec": {"hard": {"pods": "1"}, "scopes": scopes}}
    async with bare_cluster(("serviceaccount-controller", "resourcequota-controller")) as cluster:
        client = cluster.client()

        async def create(name):
            await client.create(PODS, {"metadata": {"name": name}, "spec": SPEC}, "default")

        await client.create(RESOURCEQUOTAS, quota, "default")
        await cluster.settle()
        await create("old")
        await cluster.settle()
        await client.delete(PODS, "old", "default", options=DeleteOptions(grace_seconds=300))
        await cluster.advance(400)
        with pytest.raises(StatusError, match="exceeded quota"):
            await create("new")
        await cluster.advance(300)
        assert (await client.get(RESOURCEQUOTAS, "one", "default"))["status"]["used"] == {"pods": "0"}
        await create("new")
        await client.delete(PODS, "old", "default", options=DeleteOptions(grace_seconds=0))
        with pytest.raises(StatusError, match="exceeded quota"):
            await create("third")
