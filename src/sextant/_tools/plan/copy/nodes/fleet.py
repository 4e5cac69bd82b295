"""Adds nodes to the copy and removes them."""

import itertools
from collections import Counter
from dataclasses import replace
from functools import cached_property

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import CSINODES, NODES, PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.strategies.podspec import MIRROR_ANNOTATION
from sextant._systems.kubernetes.scheduler.requests import pod_requests
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.copy.nodes.templates import NodeTemplate
from sextant._tools.plan.model import Snapshot


class Fleet:
    """Adds nodes to the copy and removes them.

    A node joins cordoned, so that daemon pods get their room first. ``connected`` names those with a kubelet.
    """

    def __init__(self, client: RestClient, snapshot: Snapshot, mirror: Mirror, connected: set[str]) -> None:
        self.lost_zones: set[str] = set()
        self._client = client
        self._snapshot = snapshot
        self._mirror = mirror
        self._connected = connected
        self._numbers = itertools.count(1)

    def node(self, template: NodeTemplate, name: str) -> JSONObject:
        """Return the Node, without the room that the DaemonSets of namespaces outside the copy would take."""
        left = Counter(template.allocatable)
        for pod in self._uncopied_daemons.get(meta.name(template.model), ()):
            left -= Counter({**pod_requests(pod["spec"], nonzero=False), "pods": 1})
        return replace(template, allocatable=left).node(name)

    def static_pods(self, template: NodeTemplate) -> list[JSONObject]:
        return self._static_pods.get(meta.name(template.model), [])

    async def add(self, template: NodeTemplate) -> str:
        """Register a cordoned node, and return its name."""
        names = (f"new-node-{number}" for number in self._numbers)
        name = next(name for name in names if not self._mirror.has(NODES, "", name))
        node = self.node(template, name)
        node["spec"]["unschedulable"] = True
        self._connected.add(name)
        node = await self._client.create(NODES, node)
        owners = [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": meta.uid(node), "controller": True}]
        if drivers := self._csi_nodes.get(meta.name(template.model)):
            await self._client.create(CSINODES, {"metadata": {"name": name}, "spec": drivers["spec"]})
        for pod in self.static_pods(template):
            metadata = {
                "name": meta.name(pod).removesuffix(meta.name(template.model)) + name,
                "labels": meta.labels(pod),
                "annotations": meta.annotations(pod),
                "ownerReferences": owners,
            }
            spec = pod["spec"] | {"nodeName": name}
            with suppress_status(403):  # a kubelet also goes on if admission refuses its mirror pod
                await self._client.create(PODS, {"metadata": metadata, "spec": spec}, meta.namespace(pod))
        return name

    async def cordon(self, name: str) -> None:
        await self._client.patch(NODES, name, {"spec": {"unschedulable": True}})

    async def uncordon(self, name: str) -> None:
        await self._client.patch(NODES, name, {"spec": {"unschedulable": None}})

    async def remove(self, name: str) -> None:
        await self._client.delete(NODES, name)
        with suppress_status(404):
            await self._client.patch(NODES, name, {"metadata": {"finalizers": None}})

    @cached_property
    def _csi_nodes(self) -> dict[str, JSONObject]:
        return {meta.name(obj): obj for obj in self._snapshot.of(CSINODES)}

    @cached_property
    def _static_pods(self) -> dict[str, list[JSONObject]]:
        pods = (pod for pod in self._snapshot.of(PODS) if MIRROR_ANNOTATION in meta.annotations(pod))
        return group((pod["spec"]["nodeName"], pod) for pod in pods)

    @cached_property
    def _uncopied_daemons(self) -> dict[str, list[JSONObject]]:
        pods = (pod for pod in self._snapshot.other_pods or () if "pod-template-generation" in meta.labels(pod))
        return group((pod["spec"]["nodeName"], pod) for pod in pods)
