"""The in-process cluster: everything but containers, in the test's own loop."""

import asyncio
from collections.abc import Callable
from typing import Any

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.resources import CORE_EVENTS, DEPLOYMENTS, NODES, PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

JSONObject = dict[str, Any]


def deployment(name: str, replicas: int, **spec: Any) -> JSONObject:
    labels = {"app": name}
    container = {"name": "c", "image": "fake/image:1", "resources": {"requests": {"cpu": "10m"}}}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], **spec}}
    return {
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
    }


async def eventually(client: RestClient, name: str, holds: Callable[[JSONObject], bool]) -> JSONObject:
    try:
        async with asyncio.timeout(30):
            while not holds(found := await client.get(DEPLOYMENTS, name, "default")):
                await SystemClock().sleep(0.05)
            return found
    except TimeoutError:
        pods = (await client.list(PODS, "default"))["items"]
        events = (await client.list(CORE_EVENTS, "default"))["items"]
        told = [(event["reason"], event["message"]) for event in events]
        raise AssertionError(
            [(pod["metadata"], pod["spec"].get("nodeName"), pod["status"]) for pod in pods] + told
        ) from None


async def test_a_deployment_becomes_available_on_a_fake_node() -> None:
    async with Cluster(ClusterOptions(fake_node=True)) as cluster:
        client = cluster.client()
        await client.create(DEPLOYMENTS, deployment("web", 3))
        await eventually(client, "web", lambda found: (found.get("status") or {}).get("availableReplicas") == 3)
        pods = (await client.list(PODS, "default"))["items"]
        assert {pod["spec"]["nodeName"] for pod in pods} == {"node-1"}
        assert {pod["status"]["phase"] for pod in pods} == {"Running"}


async def test_what_does_not_fit_is_explained() -> None:
    async with Cluster(ClusterOptions(fake_node=True)) as cluster:
        client = cluster.client()
        await client.create(DEPLOYMENTS, deployment("picky", 1, nodeSelector={"disk": "ssd"}))
        async with asyncio.timeout(20):
            while True:
                pods = (await client.list(PODS, "default"))["items"]
                conditions = [one for pod in pods for one in (pod.get("status") or {}).get("conditions") or ()]
                if conditions:
                    break
                await SystemClock().sleep(0.05)
        why = "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector."
        vain = "preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling."
        assert conditions[0]["message"] == f"{why} {vain}"
        await client.patch(NODES, "node-1", {"metadata": {"labels": {"disk": "ssd"}}})
        await eventually(client, "picky", lambda found: (found.get("status") or {}).get("availableReplicas") == 1)


async def test_over_tls_with_the_written_kubeconfig() -> None:
    async with Cluster(ClusterOptions(controllers=(), scheduler=False, listen=True)) as cluster:
        reader, writer = await asyncio.open_connection(*cluster.address)
        writer.close()
        await writer.wait_closed()
        assert cluster.kubeconfig.stat().st_mode & 0o777 == 0o600
        del reader
