"""A control plane whose nodes are only documents, and ways to wait for its scheduler."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import PODS, PRIORITYCLASSES
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.scheduler.config.file import parse_configuration
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.scheduling.documents import node_document, pod_document, register_node

OPTIONS = ClusterOptions(controllers=("serviceaccount-controller",))
pod = pod_document


@asynccontextmanager
async def scheduling(*nodes: str, plugins=(), controllers=(), **file: Any) -> AsyncIterator[RestClient]:
    config = SchedulerConfig(configuration=parse_configuration(file), plugins=plugins)
    async with Cluster(ClusterOptions((*OPTIONS.controllers, *controllers), scheduler_config=config)) as cluster:
        client = cluster.client()
        await client.create(PRIORITYCLASSES, {"metadata": {"name": "high"}, "value": 1000})
        for name in nodes:
            await add_node(client, name)
        yield client


async def add_node(client: RestClient, name: str, cpu: str = "4", **labels: str) -> None:
    await register_node(client, node_document(name, cpu, labels))


async def until(
    client: RestClient, holds: Callable[[dict[str, JSONObject]], object], resource=PODS
) -> dict[str, JSONObject]:
    """Wait until the objects, by name, are as wanted."""
    for _ in range(1500):
        found = {one["metadata"]["name"]: one for one in (await client.list(resource))["items"]}
        if holds(found):
            return found
        await SystemClock().sleep(0.02)
    raise AssertionError({name: one["spec"].get("nodeName") or told(one) for name, one in found.items()})


async def bound(client: RestClient, *names: str) -> list[str]:
    pods = await until(client, lambda found: all("nodeName" in found[name]["spec"] for name in names))
    return [pods[name]["spec"]["nodeName"] for name in names]


async def refusal(client: RestClient, name: str, text: str) -> None:
    await until(client, lambda found: text in told(found[name]))


def told(pod: JSONObject) -> str:
    conditions = (pod.get("status") or {}).get("conditions") or ()
    return next((one.get("message", "") for one in conditions if one["type"] == "PodScheduled"), "")
