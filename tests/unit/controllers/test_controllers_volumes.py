"""Claims get volumes, against the real API server in process."""

import asyncio

import pytest

from sextant._cluster.bundled.local_path import provide_local_path
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._shared.kube.kinds.bootstrap import storage_classes
from sextant._systems.kubernetes.controllers.volumes.binder import PROVISIONER, SELECTED_NODE
from sextant._systems.kubernetes.controllers.volumes.matching import best_volume
from sextant._systems.kubernetes.controllers.volumes.provisioner import DIRECTORY, NAME, PROVISIONED_BY, problem_of
from sextant._systems.kubernetes.node.volumes.reclaim import VolumeReclaimer

pytestmark = pytest.mark.slow

ONCE = ["ReadWriteOnce"]


def volume(name, size="1Gi", *, modes=ONCE, reserved=None, node=None, **spec):
    if reserved:
        spec["claimRef"] = {"namespace": "default", "name": reserved}
    if node:
        term = {"matchExpressions": [{"key": "host", "operator": "In", "values": [node]}]}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    spec |= {"capacity": {"storage": size}, "accessModes": modes, "hostPath": {"path": "/x"}}
    return {"metadata": {"name": name, "labels": {"name": name}}, "spec": spec}


def claim(size="1Gi", **spec):
    metadata = {"namespace": "default", "name": "c", "uid": "u"}
    return {"metadata": metadata, "spec": {"accessModes": ONCE, "resources": {"requests": {"storage": size}}, **spec}}


@pytest.mark.parametrize(
    ("wanted", "volumes", "node", "expected"),
    [
        (claim(), [volume("big", "9Gi"), volume("right", "2Gi"), volume("small", "1Mi")], None, "right"),
        (claim(), [volume("free"), volume("kept", "9Gi", reserved="c")], None, "kept"),
        (claim(), [volume("kept", reserved="c", storageClassName="fast")], None, "kept"),
        (claim("5Gi"), [volume("small", reserved="c"), volume("free", "5Gi")], None, "free"),
        (claim(), [volume("raw", reserved="c", volumeMode="Block")], None, None),
        (claim(), [volume("shared", reserved="c", modes=["ReadOnlyMany"])], None, None),
        (claim(), [volume("other", reserved="d")], None, None),
        (claim(storageClassName="fast"), [volume("slow"), volume("b", storageClassName="fast")], None, "b"),
        (claim(), [volume("shared", modes=["ReadWriteMany"]), volume("raw", volumeMode="Block")], None, None),
        (claim(selector={"matchLabels": {"name": "b"}}), [volume("a"), volume("b", "5Gi")], None, "b"),
        (claim(), [volume("a", node="n1"), volume("b", "5Gi", node="n2")], "n2", "b"),
    ],
)
def test_the_volume_a_claim_gets(wanted, volumes, node, expected):
    where = {"metadata": {"name": node, "labels": {"host": node}}} if node else None
    found = best_volume(wanted, volumes, where)
    assert (found and found["metadata"]["name"]) == expected


async def phase(world, resource, name, namespace=""):
    found = await world.get(resource, name, namespace)
    return (found or {}).get("status", {}).get("phase")


async def test_a_claim_is_bound_and_its_volume_released(world):
    namespace = await world.namespace()
    await world.client.create(r.PERSISTENTVOLUMES, volume("disk", "3Gi"))
    body = {"metadata": {"name": "c"}, "spec": claim(storageClassName="")["spec"]}
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, body, namespace)

    async def bound():
        return await phase(world, r.PERSISTENTVOLUMECLAIMS, "c", namespace) == "Bound"

    await world.until(bound)
    found = await world.get(r.PERSISTENTVOLUMECLAIMS, "c", namespace)
    assert (found["spec"]["volumeName"], found["status"]["capacity"]) == ("disk", {"storage": "3Gi"})
    assert await phase(world, r.PERSISTENTVOLUMES, "disk") == "Bound"
    events = await world.items(r.CORE_EVENTS, namespace)
    assert "ClaimLost" not in [event["reason"] for event in events]
    await world.client.delete(r.PERSISTENTVOLUMECLAIMS, "c", namespace)

    async def released():
        return await phase(world, r.PERSISTENTVOLUMES, "disk") == "Released"

    await world.until(released)


async def test_a_local_volume_waits_for_a_node_that_is_down(world, tmp_path):
    async def has_phase(name, wanted):
        return await phase(world, r.PERSISTENTVOLUMES, name) == wanted

    for node in ("down", "removed", "older"):
        confirms = {} if node == "older" else {"sextant.dev/confirms-volume-deletion": "true"}
        await world.client.create(r.NODES, {"metadata": {"name": node, "annotations": confirms}})
    for node in ("down", "removed", "older"):
        (tmp_path / node).mkdir()
        made = volume(node, node=node, reserved="gone", persistentVolumeReclaimPolicy="Delete")
        made["spec"] |= {"hostPath": None, "local": {"path": str(tmp_path / node)}}
        made["spec"]["claimRef"]["uid"] = "u"
        made["metadata"]["annotations"] = {PROVISIONED_BY: NAME, SELECTED_NODE: node}
        await world.client.create(r.PERSISTENTVOLUMES, made)
        await world.until(lambda node=node: has_phase(node, "Released"))
        await world.client.delete(r.PERSISTENTVOLUMES, node)
    await world.until(lambda: has_phase("older", None))
    assert await has_phase("removed", "Released")
    await world.client.delete(r.NODES, "removed")
    await world.until(lambda: has_phase("removed", None))
    assert await has_phase("down", "Released")
    async with asyncio.TaskGroup() as group:
        task = group.create_task(VolumeReclaimer(world.client, "down", tmp_path).run())
        await world.until(lambda: has_phase("down", None))
        task.cancel()
    assert not (tmp_path / "down").exists()


async def test_a_deleted_volume_stays_while_it_is_bound(world):
    async def has_phase(name, wanted):
        return await phase(world, r.PERSISTENTVOLUMES, name) == wanted

    async def protected():
        return (await world.get(r.PERSISTENTVOLUMES, "used"))["metadata"].get("finalizers")

    namespace = await world.namespace()
    for name in ("used", "free"):
        made = await world.client.create(r.PERSISTENTVOLUMES, volume(name))
        assert made["metadata"]["finalizers"] == ["kubernetes.io/pv-protection"]
    body = {"metadata": {"name": "c"}, "spec": claim(storageClassName="", volumeName="used")["spec"]}
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, body, namespace)
    await world.until(lambda: has_phase("used", "Bound"))
    await world.client.patch(r.PERSISTENTVOLUMES, "used", {"metadata": {"finalizers": None}})
    await world.until(protected)

    for name in ("used", "free"):
        await world.client.delete(r.PERSISTENTVOLUMES, name)
    await world.until(lambda: has_phase("free", None))
    assert await has_phase("used", "Bound")
    await world.client.delete(r.PERSISTENTVOLUMECLAIMS, "c", namespace)
    await world.until(lambda: has_phase("used", None))


async def test_a_class_may_wait_for_the_first_pod_and_names_its_provisioner(world):
    namespace = await world.namespace()
    await world.until(lambda: world.get(r.SERVICEACCOUNTS, "default", namespace))
    await world.client.create(r.NODES, {"metadata": {"name": "node-1", "labels": {"host": "node-1"}}})
    kind = {"provisioner": "disks.example.org", "volumeBindingMode": "WaitForFirstConsumer"}
    await world.client.create(r.STORAGECLASSES, {"metadata": {"name": "late"}, **kind})
    body = {"metadata": {"name": "c"}, "spec": claim(storageClassName="late")["spec"]}
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, body, namespace)
    mounts = [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]
    spec = {"containers": [{"name": "c", "image": "app:1"}], "volumes": mounts}
    assert PROVISIONER not in str(await world.get(r.PERSISTENTVOLUMECLAIMS, "c", namespace))
    await world.client.create(r.PODS, {"metadata": {"name": "p"}, "spec": spec}, namespace)

    async def asked():
        found = await world.get(r.PERSISTENTVOLUMECLAIMS, "c", namespace)
        return (found["metadata"].get("annotations") or {}).get(PROVISIONER) == "disks.example.org"

    await world.until(asked)
    await world.client.create(r.PERSISTENTVOLUMES, volume("made", storageClassName="late", node="node-1"))

    async def bound():
        return await phase(world, r.PERSISTENTVOLUMECLAIMS, "c", namespace) == "Bound"

    await world.until(bound)


def consumer(name, volume):
    """A pod that mounts one volume."""
    return {"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "app:1"}], "volumes": [volume]}}


async def test_a_deleted_claim_stays_until_its_ended_pod_is_gone(world):
    """Otherwise a CSI driver deletes the volume before the node has unpublished it, and then refuses that for ever."""
    namespace = await world.namespace()
    await world.until(lambda: world.get(r.SERVICEACCOUNTS, "default", namespace))
    world.kubelet.phase_of = lambda _pod: "Failed"
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "used"}}
    await world.client.create(r.PODS, consumer("p", volume), namespace)

    async def has_ended():
        return await phase(world, r.PODS, "p", namespace) == "Failed"

    async def is_gone(name):
        return await world.get(r.PERSISTENTVOLUMECLAIMS, name, namespace) is None

    await world.until(has_ended)
    for name in ("used", "unused"):
        await world.client.create(r.PERSISTENTVOLUMECLAIMS, claim() | {"metadata": {"name": name}}, namespace)
        await world.client.delete(r.PERSISTENTVOLUMECLAIMS, name, namespace)
    await world.until(lambda: is_gone("unused"))
    assert not await is_gone("used")
    await world.client.delete(r.PODS, "p", namespace)
    await world.until(lambda: is_gone("used"))


async def test_a_pod_that_never_ran_and_its_ephemeral_claim_do_not_wait_for_each_other(world):
    async def is_gone():
        return await world.get(r.PERSISTENTVOLUMECLAIMS, "p-v", namespace) is None

    namespace = await world.namespace()
    await world.until(lambda: world.get(r.SERVICEACCOUNTS, "default", namespace))
    world.kubelet.phase_of = lambda _pod: "Pending"
    volume = {"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim()["spec"]}}}
    held = {"metadata": {"name": "p", "finalizers": ["example.com/until-the-claim-is-gone"]}}
    await world.client.create(r.PODS, consumer("p", volume) | held, namespace)
    await world.until(lambda: world.get(r.PERSISTENTVOLUMECLAIMS, "p-v", namespace))
    await world.client.delete(r.PODS, "p", namespace, options=DeleteOptions(grace_seconds=0))
    await world.client.delete(r.PERSISTENTVOLUMECLAIMS, "p-v", namespace)
    await world.until(is_gone)


async def test_a_local_volume_is_made_for_a_pods_own_claim_which_stays_while_it_is_used(world):
    namespace = await world.namespace()
    await world.until(lambda: world.get(r.SERVICEACCOUNTS, "default", namespace))
    marks = {"sextant.dev/volumes": "/data/volumes"}
    await world.client.create(r.NODES, {"metadata": {"name": "node-1", "annotations": marks}})
    kind = {"provisioner": "sextant.dev/local", "volumeBindingMode": "WaitForFirstConsumer", "reclaimPolicy": "Delete"}
    await world.client.create(r.STORAGECLASSES, {"metadata": {"name": "standard"}, **kind})
    template = {"metadata": {"labels": {"a": "b"}}, "spec": claim(storageClassName="standard")["spec"]}
    volume = {"name": "v", "ephemeral": {"volumeClaimTemplate": template}}
    pod = await world.client.create(r.PODS, consumer("p", volume), namespace)

    async def bound():
        return await phase(world, r.PERSISTENTVOLUMECLAIMS, "p-v", namespace) == "Bound"

    await world.until(bound)
    found = await world.get(r.PERSISTENTVOLUMECLAIMS, "p-v", namespace)
    assert found["metadata"]["labels"] == {"a": "b"}
    assert [owner["uid"] for owner in found["metadata"]["ownerReferences"]] == [pod["metadata"]["uid"]]
    name = f"pvc-{found['metadata']['uid']}"
    made = await world.get(r.PERSISTENTVOLUMES, name)
    assert made["spec"]["local"] == {"path": f"/data/volumes/{name}"}
    assert made["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    assert "node-1" in str(made["spec"]["nodeAffinity"])

    await world.client.delete(r.PERSISTENTVOLUMECLAIMS, "p-v", namespace)
    assert (await world.get(r.PERSISTENTVOLUMECLAIMS, "p-v", namespace))["metadata"]["deletionTimestamp"]
    assert await phase(world, r.PERSISTENTVOLUMES, name) == "Bound"
    await world.client.delete(r.PODS, "p", namespace)

    async def released():
        return await phase(world, r.PERSISTENTVOLUMES, name) == "Released"

    await world.until(released)
    assert await world.get(r.PERSISTENTVOLUMECLAIMS, "p-v", namespace) is None


@pytest.mark.parametrize(
    ("wanted", "node", "expected"),
    [
        (claim(), {"metadata": {"name": "n", "annotations": {"sextant.dev/volumes": "/x"}}}, ""),
        (claim(), {"metadata": {"name": "n"}}, "node n offers no directory for volumes"),
        (claim(), None, "the class needs volumeBindingMode WaitForFirstConsumer"),
        (claim(volumeMode="Block"), None, "volumeMode Block is not supported"),
    ],
)
def test_why_there_is_no_local_volume(wanted, node, expected):
    found = problem_of(wanted, node)
    assert expected in found
    assert bool(found) is bool(expected)


@pytest.mark.parametrize(
    ("named", "message"),
    [
        (volume("v", "1Mi"), 'Cannot bind to requested volume "v": requested PV is too small'),
        (volume("v", storageClassName="x"), 'Cannot bind to requested volume "v": storageClassName does not match'),
        (volume("v", reserved="other"), 'volume "v" already bound to a different claim.'),
    ],
)
async def test_a_claim_waits_until_the_volume_that_it_names_fits(world, named, message):
    async def is_told():
        return message in [event["note"] for event in await world.items(r.EVENTS, "default")]

    async def is_bound():
        return await phase(world, r.PERSISTENTVOLUMECLAIMS, "c", "default") == "Bound"

    await world.client.create(r.PERSISTENTVOLUMES, named)
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, claim(volumeName="v", storageClassName=""))
    await world.until(is_told)
    assert not await is_bound()
    fitting = {"capacity": {"storage": "1Gi"}, "storageClassName": None, "claimRef": None}
    await world.client.patch(r.PERSISTENTVOLUMES, "v", {"spec": fitting})
    await world.until(is_bound)


async def test_a_claims_capacity_is_left_to_the_resizer_and_the_node(world):
    async def status_with(modes):
        status = (await world.get(r.PERSISTENTVOLUMECLAIMS, "c", namespace))["status"]
        return status.get("accessModes") == modes

    namespace, disk = await world.namespace(), volume("disk", "2Gi")
    disk["metadata"]["annotations"] = {"volume.alpha.kubernetes.io/pre-resize-capacity": "1Gi"}
    await world.client.create(r.PERSISTENTVOLUMES, disk)
    body = {"metadata": {"name": "c"}, "spec": claim(storageClassName="")["spec"]}
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, body, namespace)
    await world.until(lambda: status_with(ONCE))
    grown = {"capacity": {"storage": "3Gi"}, "accessModes": [*ONCE, "ReadOnlyMany"]}
    await world.client.patch(r.PERSISTENTVOLUMES, "disk", {"spec": grown})
    await world.until(lambda: status_with(grown["accessModes"]))
    assert (await world.get(r.PERSISTENTVOLUMECLAIMS, "c", namespace))["status"]["capacity"] == {"storage": "1Gi"}


async def test_a_claim_of_the_default_class_grows(world):
    async def has_capacity(size):
        status = (await world.get(r.PERSISTENTVOLUMECLAIMS, "c", namespace))["status"]
        return status.get("capacity") == {"storage": size}

    namespace, disk = await world.namespace(), volume("disk", reserved="c", storageClassName="standard")
    disk["metadata"]["annotations"], disk["spec"]["claimRef"]["namespace"] = {PROVISIONED_BY: NAME}, namespace
    await world.client.create(r.STORAGECLASSES, storage_classes()[0])
    await world.client.create(r.PERSISTENTVOLUMES, disk)
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "c"}, "spec": claim()["spec"]}, namespace)
    await world.until(lambda: has_capacity("1Gi"))
    await world.client.patch(r.PERSISTENTVOLUMECLAIMS, "c", {"spec": claim("2Gi")["spec"]}, namespace)
    await world.until(lambda: has_capacity("2Gi"))


def of_class(name, obj):
    return obj | {"metadata": obj["metadata"] | {"annotations": {"volume.beta.kubernetes.io/storage-class": name}}}


def test_the_class_annotation_overrides_the_field():
    volumes = [volume("plain"), of_class("fast", volume("annotated", "2Gi", storageClassName="slow"))]
    assert best_volume(of_class("fast", claim()), volumes, None) is volumes[1]
    assert best_volume(of_class("", claim(storageClassName="fast")), volumes, None) is volumes[0]
    assert best_volume(claim(storageClassName="slow"), volumes, None) is None


async def test_a_claim_with_the_class_annotation_is_provisioned(world):
    async def bound():
        return await phase(world, r.PERSISTENTVOLUMECLAIMS, "c", namespace) == "Bound"

    namespace = await world.namespace()
    await world.client.create(r.STORAGECLASSES, storage_classes()[0])
    await world.client.create(r.NODES, {"metadata": {"name": "n", "annotations": {DIRECTORY: "/volumes"}}})
    body = of_class("standard", claim() | {"metadata": {"name": "c"}})
    body["metadata"]["annotations"][SELECTED_NODE] = "n"
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, body, namespace)
    await world.until(bound)
    assert [made["spec"]["storageClassName"] for made in await world.items(r.PERSISTENTVOLUMES, "")] == ["standard"]


async def test_a_claim_of_k3ss_class_is_provisioned(world):
    async def bound():
        return await phase(world, r.PERSISTENTVOLUMECLAIMS, "c", namespace) == "Bound"

    namespace = await world.namespace()
    await world.client.create(r.STORAGECLASSES, storage_classes()[0])
    await world.client.create(r.NODES, {"metadata": {"name": "n", "annotations": {DIRECTORY: "/volumes"}}})
    body = claim(storageClassName="local-path") | {"metadata": {"name": "c", "annotations": {SELECTED_NODE: "n"}}}
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, body, namespace)
    await first_of(world.until(bound), provide_local_path(world.client))
    assert [made["spec"]["storageClassName"] for made in await world.items(r.PERSISTENTVOLUMES, "")] == ["local-path"]
