"""The diagnosis of a cluster whose clock is ahead of the client's."""

from contextlib import AsyncExitStack

import pytest

from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._shared.kube.client.resources import DEPLOYMENTS
from sextant._tools.diagnosis.collector import collect
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import NodeSpec
from tests.support.applications import workload

pytestmark = pytest.mark.long


async def test_ages_are_taken_from_the_api_servers_date():
    async with Cluster(ClusterOptions(listen=True, nodes=[NodeSpec("a")])) as cluster, AsyncExitStack() as stack:
        client = connect(load_client_config([cluster.kubeconfig]))
        stack.push_async_callback(client.close)
        await cluster.advance(3600)
        await client.create(DEPLOYMENTS, workload(resources={"requests": {"cpu": "9999"}}), "default")
        await cluster.advance(120)
        snapshot = await collect(client)
    assert snapshot.age(snapshot.all("Pod")[0]["metadata"]["creationTimestamp"]) > 100
    assert [finding.rule for finding in diagnose(snapshot)] == ["scheduling"]
