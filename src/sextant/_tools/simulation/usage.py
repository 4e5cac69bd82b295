"""The resource metrics of simulated pods: what their outcomes ``cpu`` and ``memory`` say. A node uses the sum."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._systems.kubernetes.controllers.autoscaling.metricsapi import ContainerMetrics, NodeMetrics, PodMetrics
from sextant._tools.simulation.outcomes import PodRule, outcome_of

type _ContainerUsage = dict[str, Mapping[str, int]]


@dataclass(frozen=True, slots=True)
class SimulatedUsage:
    """Reports the running containers of the ``connected`` nodes.

    A resource that no container of a pod declares is absent and not zero, so that no autoscaler acts on it.
    """

    informers: InformerFactory
    connected: Collection[str]
    rules: Sequence[PodRule]
    clock: Clock

    async def nodes(self) -> list[NodeMetrics]:
        totals: dict[str, Counter[str]] = {name: Counter(cpu=0, memory=0) for name in self.connected}
        for pod, containers in self._reporting():
            for usage in containers.values():
                totals[pod["spec"]["nodeName"]].update(usage)
        return [
            NodeMetrics(usage=_quantities(totals[meta.name(node)]), **self._head(node))
            for node in self.informers.informer(NODES).lister.list()
            if meta.name(node) in totals
        ]

    async def pods(self) -> list[PodMetrics]:
        found = []
        for pod, containers in self._reporting():
            idle = {resource: 0 for usage in containers.values() for resource in usage}
            metrics = [ContainerMetrics(name, _quantities({**idle, **usage})) for name, usage in containers.items()]
            found.append(PodMetrics(containers=metrics, **self._head(pod)))
        return found

    def _reporting(self) -> Iterator[tuple[JSONObject, _ContainerUsage]]:
        for pod in self.informers.informer(PODS).lister.list():
            if pod["spec"].get("nodeName") in self.connected:
                containers = self._usage_of(pod)
                if any(containers.values()):
                    yield pod, containers

    def _usage_of(self, pod: JSONObject) -> _ContainerUsage:
        statuses = (*pod["status"].get("initContainerStatuses", ()), *pod["status"].get("containerStatuses", ()))
        running = (status["name"] for status in statuses if "running" in status.get("state", ()))
        try:
            return {name: outcome_of(pod, name, self.rules).usage for name in running}
        except ValueError:  # the kubelet reports the invalid annotation
            return {}

    def _head(self, obj: JSONObject) -> JSONObject:
        metadata = {key: value for key, value in obj["metadata"].items() if key in ("name", "namespace", "labels")}
        return {"metadata": metadata, "timestamp": meta.rfc3339(self.clock.now()), "window": "1s"}


def _quantities(usage: Mapping[str, int]) -> dict[str, str]:
    return {name: f"{amount}m" if name == "cpu" else f"{amount // 1024}Ki" for name, amount in usage.items()}
