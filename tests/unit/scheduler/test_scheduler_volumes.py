"""Claims, volumes and CSI limits, with the real volume controller."""

import pytest

from sextant._shared.kube.apimachinery.meta import annotations
from sextant._shared.kube.client.resources import (
    CSIDRIVERS,
    CSINODES,
    CSISTORAGECAPACITIES,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODS,
    STORAGECLASSES,
)
from sextant._systems.kubernetes.scheduler.plugins.topology_spread import HOSTNAME, ZONE
from sextant._systems.kubernetes.scheduler.volumes.storage import NO_PROVISIONER, SELECTED_NODE
from tests.unit.scheduler.clusters import add_node, bound, pod, refusal, scheduling, until

pytestmark = pytest.mark.slow

BINDING = ("persistentvolume-binder-controller",)


async def add_class(client, provisioner="disk.example.com"):
    await client.create(
        STORAGECLASSES,
        {"metadata": {"name": "late"}, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"},
    )


async def add_claim(client, name, mode="ReadWriteOnce", **spec):
    spec |= {"accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": "late"}
    await client.create(PERSISTENTVOLUMECLAIMS, {"metadata": {"name": name}, "spec": spec}, "default")


async def add_volume(client, name, node="", mode="ReadWriteOnce", labels=None, **spec):
    spec |= {
        "accessModes": [mode],
        "capacity": {"storage": "2Gi"},
        "storageClassName": "late",
        "csi": {"driver": "disk.example.com", "volumeHandle": name},
    }
    if node:
        spec["nodeAffinity"] = {
            "required": {
                "nodeSelectorTerms": [{"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]}]
            }
        }
    await client.create(PERSISTENTVOLUMES, {"metadata": {"name": name, "labels": labels or {}}, "spec": spec})


async def add_user(client, name, claim=""):
    await client.create(PODS, pod(name, volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": claim or name}}]))


async def test_a_local_volume_is_promised_to_one_claim():
    async with scheduling("a", "b", "c", controllers=BINDING) as client:
        for name in "xy":
            await add_claim(client, name)
            await add_user(client, name)
            await refusal(client, name, "unbound immediate")
        await add_class(client, NO_PROVISIONER)
        for name in "xy":
            await refusal(client, name, "3 node(s) didn't find available persistent")
        await add_volume(client, "on-b", "b")  # before there is a class, it would be bound at once
        pods = await until(client, lambda found: any("nodeName" in one["spec"] for one in found.values()))
        assert sorted(one["spec"].get("nodeName", "") for one in pods.values()) == ["", "b"]
        await add_volume(client, "on-c", "c")
        nodes = await bound(client, "x", "y")
        claims = (await client.list(PERSISTENTVOLUMECLAIMS))["items"]
        assert [one["spec"]["volumeName"] for one in claims] == [f"on-{node}" for node in nodes]


async def test_a_pod_is_bound_after_its_volume_is_provisioned_where_there_is_room():
    async with scheduling("a", "b", controllers=BINDING) as client:
        await client.create(CSIDRIVERS, {"metadata": {"name": "disk.example.com"}, "spec": {"storageCapacity": True}})
        await add_user(client, "x")
        await refusal(client, "x", '0/2 nodes are available: persistentvolumeclaim "x" not found.')
        await add_class(client)
        await add_claim(client, "x")
        await refusal(client, "x", "2 node(s) did not have enough free storage")
        pool = {
            "metadata": {"name": "b"},
            "storageClassName": "late",
            "capacity": "5Gi",
            "nodeTopology": {"matchLabels": {HOSTNAME: "b"}},
        }
        await client.create(CSISTORAGECAPACITIES, pool, "default")
        await until(client, lambda found: annotations(found["x"]).get(SELECTED_NODE) == "b", PERSISTENTVOLUMECLAIMS)
        await client.patch(PERSISTENTVOLUMECLAIMS, "x", {"metadata": {"annotations": {SELECTED_NODE: None}}}, "default")
        await refusal(client, "x", 'provisioning failed for PVC "x"')
        await add_volume(client, "made", "b", claimRef={"namespace": "default", "name": "x"})
        assert await bound(client, "x") == ["b"]


async def test_zones_attach_limits_and_exclusive_claims():
    async with scheduling(controllers=BINDING) as client:
        driver = {"name": "disk.example.com", "nodeID": "b", "allocatable": {"count": 1}}
        await client.create(CSINODES, {"metadata": {"name": "b"}, "spec": {"drivers": [driver]}})
        for name in "ab":
            await add_node(client, name, **{ZONE: name})
        for name in "xy":
            await add_volume(client, name, mode="ReadWriteOncePod", labels={ZONE: "b__c"})
            await add_claim(client, name, "ReadWriteOncePod", volumeName=name)
        await add_user(client, "x")
        assert await bound(client, "x") == ["b"]
        await add_user(client, "second", "x")
        await refusal(client, "second", "ReadWriteOncePod access mode already in-use")
        await add_user(client, "y")
        await refusal(client, "y", "1 node(s) exceed max volume count, 1 node(s) had no available volume zone")
        for name in ("second", "x"):
            await client.delete(PODS, name, "default")
        assert await bound(client, "y") == ["b"]


async def test_a_claim_that_names_the_volume_of_another_is_not_bound():
    async with scheduling("a", controllers=BINDING) as client:
        await add_class(client)
        await add_volume(client, "v", claimRef={"namespace": "default", "name": "owner"})
        for name in ("other", "owner"):
            await add_claim(client, name, volumeName="v")
            await add_user(client, name)
        assert await bound(client, "owner") == ["a"]
        await refusal(client, "other", "unbound immediate")
