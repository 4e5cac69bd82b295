"""The resource metrics API (``metrics.k8s.io``), served in the API server. Kubelets are scraped on demand."""

import asyncio
import logging
import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Protocol

import msgspec

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery.meta import key_of, rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.endpoint import ApiEndpoint, client_for
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.autoscaling.usage import (
    ContainerKey,
    Counters,
    Usage,
    read_counters,
    usage_between,
)
from sextant._systems.kubernetes.extension import ApiGroup, Mounted, Object, can_mount

USER = "system:serviceaccount:kube-system:resource-metrics"
VERSIONS = ("v1", "v1beta1")
FRESH_SECONDS = 10.0
LONGEST_WINDOW_SECONDS = 60.0
FIRST_WINDOW_SECONDS = 1.0
NODE_SECONDS = 5.0
CONCURRENT_NODES = 64

_log = logging.getLogger("sextant.controllers.autoscaling")


class NodeMetrics(Object):
    """A node's resource usage in the window that ends at the timestamp."""

    timestamp: str
    window: str
    usage: dict[str, str]


class ContainerMetrics(msgspec.Struct):
    """A container's resource usage: CPU as a rate, memory as the working set."""

    name: str
    usage: dict[str, str]


class PodMetrics(Object):
    """The resource usage of a pod's containers in the window that ends at the timestamp."""

    timestamp: str
    window: str
    containers: list[ContainerMetrics]


class _UsageSource(Protocol):
    async def nodes(self) -> list[NodeMetrics]: ...

    async def pods(self) -> list[PodMetrics]: ...


class UsageCollector:
    def __init__(self, client: RestClient) -> None:
        self._client, self._clock = client, client.clock
        self._lock, self._readers = asyncio.Lock(), asyncio.Semaphore(CONCURRENT_NODES)
        self._read_at = -math.inf
        self._counters: dict[str, dict[ContainerKey, Counters]] = {}
        self._nodes: list[NodeMetrics] = []
        self._pods: list[PodMetrics] = []

    async def nodes(self) -> list[NodeMetrics]:
        await self._refresh()
        return self._nodes

    async def pods(self) -> list[PodMetrics]:
        await self._refresh()
        return self._pods

    async def _refresh(self) -> None:
        async with self._lock:
            age = self._clock.monotonic() - self._read_at
            if age < FRESH_SECONDS:
                return
            listed = (await self._client.list(NODES))["items"]
            nodes = {
                key_of(metric): metric
                for metric in listed
                if conditions.is_true(metric["status"].get("conditions"), "Ready")
            }
            before = self._counters
            if nodes and (age > LONGEST_WINDOW_SECONDS or not before):
                before = await self._read_all(nodes)
                await self._clock.sleep(FIRST_WINDOW_SECONDS)
            after = await self._read_all(nodes)
            usage = {
                node: {
                    subject: usage_between(before.get(node, {}).get(subject), one) for subject, one in counters.items()
                }
                for node, counters in after.items()
            }
            self._nodes = [
                NodeMetrics(usage=own.quantities, **_head(node, own))
                for name, node in nodes.items()
                if (own := usage[name].get(ContainerKey()))
            ]
            self._pods = [
                sample async for page in self._client.list_pages(PODS) for sample in _of_pods(page["items"], usage)
            ]
            self._counters, self._read_at = after, self._clock.monotonic()

    async def _read_all(self, nodes: Collection[str]) -> dict[str, dict[ContainerKey, Counters]]:
        async with asyncio.TaskGroup() as group:
            reading = {node: group.create_task(self._read(node)) for node in nodes}
        return {node: task.result() for node, task in reading.items()}

    async def _read(self, node: str) -> dict[ContainerKey, Counters]:
        try:
            async with self._readers, timeout(self._clock, NODE_SECONDS):
                reply = await self._client.request(
                    "GET", f"{NODES.path(name=node)}/proxy/metrics/resource", accept="text/plain"
                )
        except (StatusError, TransportError, TimeoutError) as error:
            _log.warning("node %s tells no usage: %s", node, one_sentence(error))
            return {}
        return read_counters(reply.body.decode(errors="replace"), self._clock.now())


def _of_pods(
    pods: Iterable[JSONObject], usage: Mapping[str, Mapping[ContainerKey, Usage | None]]
) -> Iterator[PodMetrics]:
    """Yield the PodMetrics of ``pods`` from ``usage``, the container usage reported by each node.

    Only the report of a pod's own node is used. A pod is skipped unless all its reported containers have a CPU rate.
    """
    for pod in pods:
        spec, meta = pod["spec"], pod["metadata"]
        there = usage.get(spec.get("nodeName"), {})
        subjects = (
            ContainerKey(meta["namespace"], meta["name"], container["name"])
            for container in (*spec.get("initContainers", ()), *spec["containers"])
        )
        reported = [subject for subject in subjects if subject in there]
        measured = {sample.container: used for sample in reported if (used := there[sample])}
        if measured and len(measured) == len(reported):
            containers = [ContainerMetrics(name, used.quantities) for name, used in measured.items()]
            yield PodMetrics(containers=containers, **_head(pod, max(measured.values(), key=lambda one: one.window)))


def _head(measured: JSONObject, usage: Usage) -> JSONObject:
    metadata = {key: value for key, value in measured["metadata"].items() if key in ("name", "namespace", "labels")}
    return {"metadata": metadata, "timestamp": rfc3339(usage.time), "window": f"{usage.window:.3f}s"}


class ResourceMetrics:
    """The component that serves the resource metrics API (metrics.k8s.io).

    An APIService for that group, such as metrics-server's, overrides it. ``source`` replaces the kubelets.
    """

    def __init__(self, endpoint: ApiEndpoint, source: _UsageSource | None = None) -> None:
        collector = source or UsageCollector(client_for(endpoint, USER))
        if not can_mount(endpoint):
            raise SextantError(
                "resource metrics are served by the control plane's own process; elsewhere, run metrics-server"
            )
        self._versions = [Mounted(_group(version, collector), endpoint) for version in VERSIONS]

    async def start(self, host: Host) -> None:
        for version in self._versions:
            await version.start(host)

    async def stop(self) -> None:
        for version in self._versions:
            await version.stop()


def _group(version: str, collector: _UsageSource) -> ApiGroup:
    group = ApiGroup("metrics.k8s.io", version)
    columns = {"CPU": ".usage.cpu", "Memory": ".usage.memory", "Window": ".window"}
    group.resource(NodeMetrics, plural="nodes", namespaced=False, columns=columns, poll_seconds=None)(collector.nodes)
    group.resource(PodMetrics, plural="pods", columns={"Window": ".window"}, poll_seconds=None)(collector.pods)
    return group


FACTORY: Factory[JSONObject, ResourceMetrics] = Factory(
    "system", "resource-metrics", dict, lambda _config, deps: ResourceMetrics(deps["apiserver"]), ("apiserver",)
)
