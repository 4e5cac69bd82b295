"""Simulates the pods that controllers and admission would create from manifests."""

import math
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import replace

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, clone, controller_of, key_of
from sextant._shared.kube.client.cache.indexer import NAMESPACE_INDEX
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import (
    CRONJOBS,
    DAEMONSETS,
    DEPLOYMENTS,
    DEVICECLASSES,
    DEVICETAINTRULES,
    JOBS,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODGROUPS,
    PODS,
    PRIORITYCLASSES,
    REPLICASETS,
    REPLICATIONCONTROLLERS,
    RESOURCECLAIMS,
    RESOURCECLAIMTEMPLATES,
    RESOURCESLICES,
    SERVICES,
    STATEFULSETS,
    STORAGECLASSES,
    ResourceType,
)
from sextant._shared.kube.client.rest import RestClient, WriteOptions
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._systems.kubernetes.scheduler.explain.simulated_devices import generate_claim, release_claims
from sextant._systems.kubernetes.scheduler.live.snapshot import Snapshot
from sextant._systems.kubernetes.scheduler.plugins.node_affinity import eligible
from sextant._systems.kubernetes.scheduler.plugins.taint_toleration import tolerated
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.volumes.storage import BIND_COMPLETED

MAX_REPLICAS = 150_000
_WORKLOADS = {
    resource_type.kind: resource_type
    for resource_type in (
        PODS,
        DEPLOYMENTS,
        REPLICASETS,
        STATEFULSETS,
        DAEMONSETS,
        REPLICATIONCONTROLLERS,
        JOBS,
        CRONJOBS,
    )
}
_NEEDED_BY_PODS = {
    resource_type.kind: resource_type
    for resource_type in (PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, STORAGECLASSES, PODGROUPS, SERVICES)
}
_OF_DEVICES = {
    resource_type.kind: resource_type
    for resource_type in (DEVICECLASSES, DEVICETAINTRULES, RESOURCECLAIMS, RESOURCECLAIMTEMPLATES, RESOURCESLICES)
}
_DAEMON_TOLERATIONS = [
    {"key": f"node.kubernetes.io/{state}", "operator": "Exists"}
    for state in ("unschedulable", "disk-pressure", "memory-pressure", "pid-pressure")
]


class PodSimulator:
    """Creates objects as dry runs, for validation, defaults and admission, and adds them to ``snapshot``."""

    def __init__(self, snapshot: Snapshot, client: RestClient, namespace: str) -> None:
        self._snapshot, self._client, self._namespace = snapshot, client, namespace
        self._priorities: dict[str, JSONObject] = {}
        self._claim_templates: dict[str, JSONObject | None] = {}

    async def pods_of(self, documents: Sequence[JSONObject]) -> list[PodInfo]:
        for document in documents:
            if document["kind"] == PRIORITYCLASSES.kind:
                self._priorities[key_of(document)] = {
                    "priority": document.get("value"),
                    "preemptionPolicy": document.get("preemptionPolicy"),
                }
            elif resource := _among(_NEEDED_BY_PODS, document):
                await self._add(resource, document)
            elif resource := _among(_OF_DEVICES, document):
                self._add_for_devices(resource, await self._admitted(resource, document))
        pods: list[PodInfo] = []
        for document in documents:
            if resource := _among(_WORKLOADS, document):
                pods += await self._pods(
                    self._located(resource, document) if resource is PODS else await self._admitted(resource, document)
                )
        return pods

    def _located(self, resource: ResourceType, document: JSONObject) -> JSONObject:
        meta = document.get("metadata") or {}
        place = {"namespace": meta.get("namespace") or self._namespace} if resource.namespaced else {}
        return {
            **document,
            "metadata": {**meta, **place, "name": meta.get("name") or f"{meta.get('generateName', '')}x"},
        }

    async def _admitted(self, resource: ResourceType, document: JSONObject) -> JSONObject:
        """Create an object as a dry run and return the admitted result.

        A generated name is used, since the object may already exist. If its namespace does not exist, the default
        namespace is used.
        """
        meta = self._located(resource, document)["metadata"]
        trial = {
            "generateName": f"{meta['name'][:40].rstrip('.')}-",
            "labels": meta.get("labels"),
            "annotations": meta.get("annotations"),
        }
        if resource.namespaced:
            trial["namespace"] = (
                meta["namespace"] if self._snapshot.columns.namespaces.labels_of(meta["namespace"]) else "default"
            )
        made = await self._client.create(resource, {**document, "metadata": trial}, options=WriteOptions(dry_run=True))
        return {**made, "metadata": {**made["metadata"], **meta, "labels": made["metadata"].get("labels") or {}}}

    async def _add(self, resource: ResourceType, document: JSONObject) -> None:
        store = self._snapshot.informers.informer(resource).store
        if store.get(key_of(self._located(resource, document))) is None:
            store.put(_settled(await self._admitted(resource, document)))

    def _add_for_devices(self, resource: ResourceType, document: JSONObject) -> None:
        devices = self._snapshot.devices
        if resource is RESOURCECLAIMTEMPLATES:
            self._claim_templates[key_of(document)] = document
        elif resource is DEVICECLASSES:
            devices.class_changed(None, document)
        elif resource is RESOURCESLICES:
            devices.slice_changed(None, document)
        elif resource is DEVICETAINTRULES:
            devices.taint_rule_changed(None, document)
        elif key_of(document) not in devices.claims:
            devices.claim_changed(None, document)

    async def _add_resource_claims(self, pod: JSONObject) -> None:
        namespace = pod["metadata"]["namespace"]
        for entry in pod["spec"].get("resourceClaims") or ():
            if name := entry.get("resourceClaimTemplateName"):
                key = f"{namespace}/{name}"
                if key not in self._claim_templates:
                    self._claim_templates[key] = await find(self._client, RESOURCECLAIMTEMPLATES, name, namespace)
                if template := self._claim_templates[key]:
                    generate_claim(self._snapshot.devices, pod, entry["name"], template)

    async def _pods(self, workload: JSONObject) -> list[PodInfo]:
        kind, meta, spec = workload["kind"], workload["metadata"], workload.get("spec") or {}
        spec = spec["jobTemplate"]["spec"] if kind == "CronJob" else spec
        self._remove_present(workload)
        claims = spec.get("volumeClaimTemplates") or ()
        model = await self._model(template_of(workload), meta, claims)
        owner = {"kind": "ReplicaSet" if kind == "Deployment" else kind, "name": meta["name"], "controller": True}
        if owner["kind"] in self._snapshot.owners:
            self._snapshot.owners[owner["kind"]].put(workload)
        if kind == "DaemonSet":
            model["spec"]["tolerations"] = [*model["spec"].get("tolerations", ()), *_DAEMON_TOLERATIONS]
        pods = []
        for suffix, node in self._instances(kind, spec, PodInfo.of(model)):
            pod = clone(model)
            pod["metadata"] |= {"name": meta["name"] + suffix, "uid": str(uuid.uuid4()), "ownerReferences": [owner]}
            pod["spec"].pop("nodeName", None)
            await self._add_claims(pod, claims)
            await self._add_resource_claims(pod)
            self._snapshot.pods.put(pod)
            info = PodInfo.of(pod, self._snapshot.pod_fields)
            pods.append(replace(info, node_name=node, template=b"") if node else info)
        return pods

    async def _model(self, template: JSONObject, owner: JSONObject, claims: Sequence[JSONObject]) -> JSONObject:
        """Dry-run a pod from a template and return the admitted result.

        Its ServiceAccount or PriorityClass may exist only in the manifests.
        """
        spec = {
            key: value for key, value in (template.get("spec") or {}).items() if not key.startswith("serviceAccount")
        }
        priority = self._priorities.get(spec.get("priorityClassName", ""), {})
        if priority:
            del spec["priorityClassName"]
        names = [claim["metadata"]["name"] for claim in claims]
        spec["volumes"] = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names] + [
            volume for volume in spec.get("volumes") or () if volume.get("name") not in names
        ]
        meta = {**(template.get("metadata") or {}), "name": owner["name"], "namespace": owner["namespace"]}
        model = await self._admitted(PODS, {"metadata": meta, "spec": spec})
        model["spec"] |= priority
        return model

    def _instances(self, kind: str, spec: JSONObject, model: PodInfo) -> list[tuple[str, str]]:
        """List the pods that a workload would create, as (name suffix, node name) pairs.

        ``kind`` and ``spec`` are the workload's, and ``model`` is a pod built from its template. The node is "" unless
        it is predetermined, as for a DaemonSet.
        """
        columns = self._snapshot.columns
        if kind == "Pod":
            return [("", model.node_name)]
        if kind == "DaemonSet":
            wanted = eligible(model, columns) & tolerated(model, columns)
            return [(f"-{node.name}", node.name) for slot, node in columns.indexed_slots() if wanted[slot]]
        count = spec.get("replicas", min(spec.get("parallelism", 1), spec.get("completions", math.inf)))
        if count > MAX_REPLICAS:
            raise SextantError(f"{kind} {model.key} has {count} pods; at most {MAX_REPLICAS} can be tried")
        return [(f"-{number}", model.node_name) for number in range(count)]

    async def _add_claims(self, pod: JSONObject, templates: Sequence[JSONObject]) -> None:
        meta, volumes = pod["metadata"], pod["spec"].get("volumes", ())
        specs = {
            f"{meta['name']}-{volume['name']}": volume["ephemeral"]["volumeClaimTemplate"]["spec"]
            for volume in volumes
            if "ephemeral" in volume
        }
        for name in specs:
            self._snapshot.storage.claims.remove(f"{meta['namespace']}/{name}")
        for template, volume in zip(templates, volumes, strict=False):
            name = volume["persistentVolumeClaim"]["claimName"] = f"{volume['name']}-{meta['name']}"
            specs[name] = template["spec"]
        owned = {"namespace": meta["namespace"], "ownerReferences": [{"uid": meta["uid"], "controller": True}]}
        for name, spec in specs.items():
            await self._add(PERSISTENTVOLUMECLAIMS, {"metadata": {"name": name, **owned}, "spec": spec})

    def _remove_present(self, workload: JSONObject) -> None:
        meta = workload["metadata"]
        for pod in self._snapshot.pods.by_index(NAMESPACE_INDEX, meta["namespace"]):
            owner = controller_of(pod) or {"kind": "Pod", "name": pod["metadata"]["name"]}
            if revision := pod["metadata"].get("labels", {}).get("pod-template-hash"):
                owner = {"kind": "Deployment", "name": owner["name"].removesuffix(f"-{revision}")}
            if (owner["kind"], owner["name"]) == (workload["kind"], meta["name"]):
                self._snapshot.columns.remove_pod(pod["metadata"]["uid"])
                release_claims(self._snapshot.devices, pod)


def _settled(document: JSONObject) -> JSONObject:
    """Give a simulated PersistentVolume or claim the state that the volume controller would set."""
    if document["kind"] == PERSISTENTVOLUMES.kind:
        document["status"] = {"phase": "Available"}
    elif document["kind"] == PERSISTENTVOLUMECLAIMS.kind and document["spec"].get("volumeName"):
        document["metadata"]["annotations"] = annotations(document) | {BIND_COMPLETED: "yes"}
    return document


def _among(resources: Mapping[str, ResourceType], document: JSONObject) -> ResourceType | None:
    found = resources.get(document["kind"])
    return found if found and found.api_version == document.get("apiVersion") else None
