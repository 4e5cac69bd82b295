"""Snapshots for tests of ``sextant plan``, made by running manifests on a simulated cluster."""

from dataclasses import replace

import yaml

from sextant._shared.kube.client.discovery import Discovery
from sextant._tools.plan.model import Gap, Snapshot
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes


def deployment(name: str, replicas=2, container=None, kind="Deployment", spec=None, **pod_spec) -> dict:
    containers = [{"name": "main", "image": "app:1", **(container or {})}]
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": containers, **pod_spec}}
    size = {} if kind == "DaemonSet" else {"replicas": replicas}
    whole = {**size, "selector": {"matchLabels": {"app": name}}, "template": template, **(spec or {})}
    return manifest("apps/v1", kind, name, spec=whole)


def service(name: str, **spec) -> dict:
    return manifest("v1", "Service", name, spec={"selector": {"app": name}, "ports": [{"port": 80}], **spec})


def manifest(api_version, kind, name: str, **fields) -> dict:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def documents(*manifests):
    return [obj for one in manifests for obj in (yaml.safe_load_all(one) if isinstance(one, str) else [one]) if obj]


async def apply(client, *manifests):
    """Apply objects or YAML texts on the server side, by default in the namespace "default"."""
    discovery = Discovery(client)
    for obj in documents(*manifests):
        resource = (await discovery.resource_of(obj)).type
        metadata = ({"namespace": "default"} if resource.namespaced else {}) | obj["metadata"]
        await client.apply(resource, obj | {"metadata": metadata}, field_manager="kubectl", force=True)


async def snapshot_of(*manifests, nodes=3) -> Snapshot:
    """Return the snapshot, not redacted, of a cluster that has settled. ``nodes`` is a number or a list of NodeSpec."""
    async with Cluster(ClusterOptions(nodes=default_nodes(nodes) if isinstance(nodes, int) else nodes)) as cluster:
        client = cluster.client()
        for obj in documents(*manifests):
            await apply(client, obj)
            await cluster.settle()
        mapper = await Discovery(client).mapper()
        version = await client.call("GET", "/version")
        snapshot = Snapshot("test", version, cluster.clock.now(), served=[resource.type for resource in mapper])
        for resource in (found.type for found in mapper.preferred() if "watch" in found.verbs):
            if resource.plural not in {"events", "leases"}:
                typed = {"apiVersion": resource.api_version, "kind": resource.kind}
                snapshot.objects[resource] = [typed | item for item in (await client.list(resource))["items"]]
        return snapshot


def without(snapshot, *resources):
    """Return the snapshot of a user who may not read these resources."""
    objects = {resource: found for resource, found in snapshot.objects.items() if resource not in resources}
    gaps = [Gap(resource.group_resource, "", "forbidden") for resource in resources]
    return replace(snapshot, objects=objects, gaps=snapshot.gaps + gaps)


def database(replicas=2, container=None, class_name="disk"):
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim |= {"storageClassName": class_name} if class_name else {}
    spec = {"serviceName": "db", "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}
    mounts = {"volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    return deployment("db", replicas, (container or {}) | mounts, "StatefulSet", spec)


def storage_class(provisioner="disk.example.com", mode="WaitForFirstConsumer"):
    return manifest("storage.k8s.io/v1", "StorageClass", "disk", provisioner=provisioner, volumeBindingMode=mode)


def definition():
    """Return the CRD of the kind Widget in example.com/v1."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"}}
    spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    return manifest("apiextensions.k8s.io/v1", "CustomResourceDefinition", "widgets.example.com", spec=spec)


def writes_of(copy):
    """Return a list that gets the old and the new state of each write to a rehearsal, except of Events."""
    writes = []
    copy.subscribe(lambda old, new: (old or new)["kind"] == "Event" or writes.append((old, new)))
    return writes
