"""Fetches an autoscaler's metrics from the resource, custom and external metrics APIs."""

from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import quote

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.cel.values import NANOS, EvaluationError, parse_duration
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.controllers.autoscaling.replicas import MetricError, Reading, ReplicaCalculator, milli

CUSTOM_VERSIONS = ("v1beta2", "v1beta1")
READ_SECONDS = 30.0


class Proposal(NamedTuple):
    replicas: int
    description: str
    status: JSONObject


class MetricSources:
    """Fetches an autoscaler's metrics for the pods that match ``selector`` in ``namespace``."""

    def __init__(self, client: RestClient, discovery: Discovery, namespace: str, selector: str) -> None:
        self._client, self._discovery, self._namespace, self._selector = client, discovery, namespace, selector

    async def propose(self, metric: JSONObject, workload: ReplicaCalculator) -> Proposal:
        """Fetch one entry of an autoscaler's ``spec.metrics`` and return the replica count that it proposes.

        Raises:
            MetricError: no replica count can be computed from the metric.

        """
        kind = metric["type"]
        member = kind[:1].lower() + kind[1:]
        source = metric.get(member) or {}
        description = _description(kind, source)
        try:
            async with timeout(self._client.clock, READ_SECONDS):
                replicas, current = await self._measure(kind, source, workload)
        except (StatusError, SextantError, TransportError, TimeoutError) as error:
            raise MetricError(f"failed to get {description}: {one_sentence(error)}") from error
        except (LookupError, TypeError, ValueError, ArithmeticError, EvaluationError) as error:
            raise MetricError(f"failed to get {description}: malformed metric: {error!r}") from error
        named = {key: value for key, value in source.items() if key != "target"}
        return Proposal(replicas, description, {"type": kind, member: {**named, "current": current}})

    async def _measure(self, kind: str, source: JSONObject, workload: ReplicaCalculator) -> tuple[int, JSONObject]:
        target = source["target"]
        if kind in ("Resource", "ContainerResource"):
            resource, container = source["name"], source.get("container", "")
            readings = await self._usage(resource, container)
            if "averageValue" in target:
                return workload.by_average(readings, milli(target["averageValue"]), resource)
            return workload.by_utilization(readings, target["averageUtilization"], resource, container)
        name, selector = source["metric"]["name"], str(selector_from_label_selector(source["metric"].get("selector")))
        if kind == "Pods":
            items = await self._custom(("pods", "*", name), labelSelector=self._selector, metricLabelSelector=selector)
            readings = {item["describedObject"]["name"]: Reading(milli(item["value"])) for item in items}
            return workload.by_average(readings, milli(target["averageValue"]))
        if kind == "Object":
            items = await self._custom(
                (*await self._place_of(source["describedObject"]), name), metricLabelSelector=selector
            )
        else:
            items = await self._items("external.metrics.k8s.io/v1beta1", (name,), labelSelector=selector)
        total = sum(milli(item["value"]) for item in items)
        if "value" not in target or target["type"] == "AverageValue":
            return workload.by_share(total, milli(target["averageValue"]))
        return workload.by_value(total, milli(target["value"]))

    async def _usage(self, resource: str, container: str) -> dict[str, Reading]:
        readings = {}
        for pod in await self._items("metrics.k8s.io/v1beta1", ("pods",), labelSelector=self._selector):
            usages = [usage["usage"] for usage in pod["containers"] or () if container in ("", usage["name"])]
            if usages and all(resource in usage for usage in usages):
                since = parse_rfc3339(pod["timestamp"]) - parse_duration(pod["window"]).nanos / NANOS
                readings[pod["metadata"]["name"]] = Reading(sum(milli(usage[resource]) for usage in usages), since)
        return readings

    async def _place_of(self, described: JSONObject) -> tuple[str, ...]:
        """Return the custom metrics API path segments for a metric's ``describedObject``.

        A Namespace always means the autoscaler's own namespace.
        """
        if described["kind"] == "Namespace":
            return ("metrics",)
        return (await resource_of(described, self._discovery)).group_resource, described["name"]

    async def _custom(self, path: Sequence[str], **query: str) -> list[JSONObject]:
        newer, older = (f"custom.metrics.k8s.io/{version}" for version in CUSTOM_VERSIONS)
        with suppress_status(404):
            return await self._items(newer, path, **query)
        return await self._items(older, path, **query)

    async def _items(self, api: str, path: Sequence[str], **query: str) -> list[JSONObject]:
        target = f"/apis/{api}/namespaces/{self._namespace}/" + "/".join(quote(part, safe="*") for part in path)
        items: list[JSONObject] = (await self._client.call("GET", target, [pair for pair in query.items() if pair[1]]))[
            "items"
        ]
        if not items:
            raise MetricError(f"no metrics returned from {api}")
        return items


async def resource_of(reference: JSONObject, discovery: Discovery) -> ResourceType:
    """Resolve a CrossVersionObjectReference to its API resource by group and kind, ignoring the version."""
    group, kind = reference.get("apiVersion", "").rpartition("/")[0], reference["kind"]
    for _ in range(2):
        for resource in (await discovery.mapper()).resources:
            if (resource.type.group, resource.type.kind) == (group, kind):
                return resource.type
        discovery.invalidate()
    raise UnknownResourceError(f'no matches for kind "{kind}" in group "{group}"')


def _description(kind: str, source: JSONObject) -> str:
    if "metric" in source:
        return f"{source.get('describedObject', {}).get('kind', kind.lower())} metric {source['metric'].get('name')}"
    relative = " utilization (percentage of request)" if "averageUtilization" in source.get("target", ()) else ""
    return f"{source.get('name')} {'container ' if 'container' in source else ''}resource{relative}"
