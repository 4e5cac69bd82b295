"""Questions about a running cluster, which change nothing in it."""

import pytest

from sextant._shared.kube.client.resources import DEPLOYMENTS, PODGROUPS, PODS
from sextant._systems.kubernetes.scheduler.explain import whatif
from sextant._systems.kubernetes.scheduler.explain.cluster_snapshot import take_snapshot
from sextant._systems.kubernetes.scheduler.explain.verdicts import explain
from sextant._systems.kubernetes.scheduler.plugins.topology_spread import HOSTNAME
from tests.unit.scheduler.clusters import bound, pod, scheduling, until

pytestmark = pytest.mark.slow


def workload(kind, name, cpu, pod_spec=None, **spec):
    template = {"metadata": {"labels": {"app": name}}, "spec": pod(name, cpu, **pod_spec or {})["spec"]}
    return {
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template, **spec},
    }


def owned(kind, document):
    document["metadata"]["ownerReferences"] = [
        {"apiVersion": "apps/v1", "kind": kind, "name": "d", "uid": kind, "controller": True}
    ]
    return document


async def test_adding_and_explaining():
    async with scheduling("a", "b") as client:
        for one in (
            owned("DaemonSet", pod("agent", nodeName="a")),
            owned("ReplicaSet", pod("one", nodeName="a")),
            owned("ReplicaSet", pod("two", "2", nodeName="a")),
            pod("three", "2", nodeName="b"),
            pod("w3", "3"),
            pod("w4", "4"),
        ):
            await client.create(PODS, one)
        async with take_snapshot(client) as picture:
            found = await explain(await client.get(PODS, "three", "default"), picture.placer)
            assert (found.summary, [one.reason for one in found.verdicts]) == ("is on b", ["", "Insufficient cpu"])
        async with take_snapshot(client) as picture:
            assert [(one.pod.name, one.target) for one in await whatif.add_nodes(picture, 2, "a")] == [
                ("w3", "a-new-1"),
                ("w4", ""),
            ]
        assert await bound(client, "one", "two") == ["a", "a"]


async def test_applying_counts_what_controllers_and_admission_would_make():
    async def moves(*documents):
        async with take_snapshot(client) as picture:
            return [(one.target, one.reason) for one in await whatif.apply(picture, client, documents, "default")]

    async with scheduling("a", "b", controllers=("deployment-controller", "replicaset-controller")) as client:
        await client.create(DEPLOYMENTS, workload("Deployment", "web", "3", replicas=2), "default")
        before = await until(client, lambda found: sum("nodeName" in one["spec"] for one in found.values()) == 2)
        assert [target for target, _ in await moves(workload("Deployment", "web", "4", replicas=3))] == ["a", "b", ""]
        assert await moves(workload("DaemonSet", "agent", "1")) == [("a", ""), ("b", "")]
        limited = {
            "containers": [{"name": "c", "image": "i", "resources": {"limits": {"cpu": "2"}}}],
            "priorityClassName": "high",
        }
        assert (await moves(workload("Deployment", "vip", "0", limited)))[0][1].startswith("preempts default/web-")
        late = {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "late"},
            "provisioner": "example.com/disk",
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowedTopologies": [{"matchLabelExpressions": [{"key": HOSTNAME, "values": ["b"]}]}],
        }
        claim = {
            "metadata": {"name": "data"},
            "spec": {
                "storageClassName": "late",
                "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}},
            },
        }
        assert await moves(workload("StatefulSet", "db", "1", volumeClaimTemplates=[claim]), late) == [("b", "")]
        spec = {"storageClassName": "late", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "v"}}
        volume["spec"] = spec | {"hostPath": {"path": "/v"}}
        for named in ({}, {"volumeName": "v"}):
            claim["spec"] |= named
            database = workload(
                "StatefulSet", "db", "1", {"nodeSelector": {HOSTNAME: "a"}}, volumeClaimTemplates=[claim]
            )
            assert await moves(database, late, volume) == [("a", "")]
        assert await until(client, bool) == before


async def test_a_group_that_leaves_together_is_preempted_on_every_node():
    async with scheduling("a", "b") as client:
        spec = {"schedulingPolicy": {"gang": {"minCount": 2}}, "disruptionMode": {"all": {}}}
        await client.create(PODGROUPS, {"metadata": {"name": "g", "namespace": "default"}, "spec": spec})
        for node in "ab":
            await client.create(PODS, pod(node, "4", nodeName=node, schedulingGroup={"podGroupName": "g"}))
        vip = workload("Deployment", "vip", "4", {"priorityClassName": "high", "nodeSelector": {HOSTNAME: "a"}})
        async with take_snapshot(client) as picture:
            moves = await whatif.apply(picture, client, [vip, workload("Deployment", "web", "4")], "default")
        assert [(one.target, one.reason) for one in moves] == [("a", "preempts default/a, default/b"), ("b", "")]
