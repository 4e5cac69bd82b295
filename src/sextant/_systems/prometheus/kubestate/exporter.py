"""Watches a cluster and serves the metrics of its objects."""

import asyncio
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.exposition import label_text
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._systems.prometheus.kubestate import infrastructure, pods, workloads
from sextant._systems.prometheus.kubestate.fields import Point, times

KINDS: Final[Mapping[ResourceType, Callable[[JSONObject], Iterable[Point]]]] = {
    resources.PODS: pods.pod,
    resources.DEPLOYMENTS: workloads.deployment,
    resources.REPLICASETS: workloads.replica_set,
    resources.REPLICATIONCONTROLLERS: workloads.replica_set,
    resources.STATEFULSETS: workloads.stateful_set,
    resources.DAEMONSETS: workloads.daemon_set,
    resources.JOBS: workloads.job,
    resources.CRONJOBS: workloads.cron_job,
    ResourceType("autoscaling", "v2", "horizontalpodautoscalers", "HorizontalPodAutoscaler"): workloads.autoscaler,
    resources.PODDISRUPTIONBUDGETS: workloads.disruption_budget,
    resources.NODES: infrastructure.node,
    resources.NAMESPACES: infrastructure.namespace,
    resources.RESOURCEQUOTAS: infrastructure.quota,
    resources.LIMITRANGES: infrastructure.limit_range,
    resources.SERVICES: infrastructure.service,
    resources.INGRESSES: infrastructure.ingress,
    resources.PERSISTENTVOLUMES: infrastructure.volume,
    resources.PERSISTENTVOLUMECLAIMS: infrastructure.claim,
    resources.STORAGECLASSES: infrastructure.storage_class,
}


class StateExporter:
    """The kube-state-metrics exporter: a component and HTTP handler. It reads neither Secrets nor ConfigMaps."""

    def __init__(self, kubeconfig: Path) -> None:
        self._kubeconfig = kubeconfig
        self._informers: dict[ResourceType, SharedInformer] = {}
        self._renderer = _Renderer()

    async def start(self, host: Host) -> None:
        client = connect(
            load_client_config([self._kubeconfig]), user_agent="kube-state-metrics", clock=host.clock, multiplexes=True
        )
        host.spawn(self._watch(client), name="cluster state")

    async def stop(self) -> None:
        self._informers = {}

    async def _watch(self, client: RestClient) -> None:
        factory = InformerFactory(client)
        self._informers = {resource: factory.informer(resource) for resource in KINDS}
        try:
            await factory.run()
        finally:
            await client.close()

    async def __call__(self, _request: Request) -> Reply:
        objects = {kind: informer.store.list() for kind, informer in self._informers.items() if informer.has_synced}
        if not objects:
            return plain(503, "the API server has not answered yet")
        text = await asyncio.to_thread(self._renderer.render, objects)
        return Response(200, [("content-type", "text/plain; version=0.0.4; charset=utf-8")], text.encode())


def exposition(objects: Mapping[ResourceType, Iterable[JSONObject]]) -> str:
    """Render the metrics of Kubernetes objects in the Prometheus text exposition format."""
    return _Renderer().render(objects)


class _Renderer:
    """Renders each version of an object once, as kube-state-metrics does. An informer replaces what has changed."""

    def __init__(self) -> None:
        self._rendered: dict[int, tuple[JSONObject, dict[str, str]]] = {}
        """By the identity of an object: the object, which keeps that from being reused, and its lines by family."""

    def render(self, objects: Mapping[ResourceType, Iterable[JSONObject]]) -> str:
        self._rendered = rendered = {
            id(obj): self._rendered.get(id(obj)) or (obj, _lines_by_family(resource, obj))
            for resource, members in objects.items()
            for obj in members
        }
        families: dict[str, list[str]] = defaultdict(list)
        for _, own in rendered.values():
            for name, lines in own.items():
                families[name].append(lines)
        return "".join(
            f"# TYPE {name} {'counter' if name.endswith('_total') else 'gauge'}\n{''.join(texts)}"
            for name, texts in sorted(families.items())
        )


def _lines_by_family(resource: ResourceType, obj: JSONObject) -> dict[str, str]:
    families: dict[str, dict[str, str]] = defaultdict(dict)
    kind = resource.kind.lower()
    identity = _identity(kind, obj["metadata"])
    for point in (*times(obj, created="metadata.creationTimestamp"), *KINDS[resource](obj)):
        name = sys.intern(f"kube_{kind}_{point.name}".removesuffix("_"))
        labels = label_text((*identity.items(), *point.labels.items()))
        families[name][labels] = f"{name}{labels} {point.value:.16g}\n"
    return {name: "".join(lines.values()) for name, lines in families.items()}


def _identity(kind: str, metadata: JSONObject) -> dict[str, str]:
    labels = {"namespace": metadata["namespace"]} if metadata.get("namespace") else {}
    labels["job_name" if kind == "job" else kind] = metadata["name"]  # "job" is the scrape's own label
    return labels | ({"uid": metadata["uid"]} if kind in ("pod", "service") else {})
