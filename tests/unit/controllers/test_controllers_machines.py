"""What further machines need of controllers: ranges, and volumes that follow their pods."""

import hashlib

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers.nodes.ipam import is_own_gateway
from sextant._systems.kubernetes.node.machine.tls_bootstrap import BootstrapError, certificate_request, claim_range

pytestmark = pytest.mark.slow

LONG_AGO = "2020-01-01T00:00:00Z"


async def test_joined_nodes_get_ranges_of_their_own(world):
    assert [await claim_range(world.client, name, "192.0.2.9") for name in "aba"] == [
        "10.89.0.0/24",
        "10.89.1.0/24",
        "10.89.0.0/24",
    ]
    with pytest.raises(BootstrapError, match="another machine"):
        await claim_range(world.client, "a", "192.0.2.8")


async def test_a_volume_for_one_node_follows_its_pods(world):
    async def is_attached_to(*nodes):
        return tuple(one["spec"]["nodeName"] for one in await world.items(r.VOLUMEATTACHMENTS)) == nodes

    namespace, size = await world.namespace(), {"storage": "1Gi"}
    shared = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    volume = {**shared, "capacity": size, "csi": {"driver": "disks.example.com", "volumeHandle": "1"}}
    await world.client.create(r.PERSISTENTVOLUMES, {"metadata": {"name": "pv"}, "spec": volume})
    await world.client.create(
        r.PERSISTENTVOLUMECLAIMS,
        {"metadata": {"name": "c"}, "spec": {**shared, "resources": {"requests": size}}},
        namespace,
    )
    for name in "ab":
        spec = {
            "nodeName": name,
            "containers": [{"name": "c", "image": "i"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}],
        }
        await world.client.create(r.PODS, {"metadata": {"name": name}, "spec": spec}, namespace)
        await world.until(lambda: is_attached_to("a"))
    await world.client.delete(r.PODS, "a", namespace, options=DeleteOptions(grace_seconds=0))
    await world.until(lambda: is_attached_to("b"))

    reporting = {"name": "b", "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}
    in_use = {"volumesInUse": ["kubernetes.io/csi/disks.example.com^1"]}
    await world.client.create(r.NODES, {"metadata": reporting, "status": in_use})
    await world.client.create(r.PODS, {"metadata": {"name": "a"}, "spec": {**spec, "nodeName": "a"}}, namespace)
    world.kubelet.phase_of = lambda _pod: "Pending"  # it leaves the status alone
    await world.client.patch(r.PODS, "b", {"status": {"phase": "Succeeded"}}, namespace, subresource="status")
    await world.client.patch(r.NODES, "b", {"status": {"volumesInUse": []}}, subresource="status")
    await world.until(lambda: is_attached_to("a"))


@pytest.mark.parametrize(
    "release",
    [
        {"status": {"volumesInUse": []}},
        {"status": {"conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": LONG_AGO}]}},
        {"spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}},
    ],
)
async def test_a_mounted_volume_stays_attached_without_a_pod(world, release):
    async def is_attached(*expected):
        attachments = await world.items(r.VOLUMEATTACHMENTS)
        return tuple(one["spec"]["source"]["persistentVolumeName"] for one in attachments) == expected

    reporting = {"name": "a", "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}
    in_use = {"volumesInUse": ["kubernetes.io/csi/disks.example.com^mounted"]}
    await world.client.create(r.NODES, {"metadata": reporting, "status": in_use})
    for name in ("mounted", "unmounted"):
        source = {"driver": "disks.example.com", "volumeHandle": name}
        volume = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "csi": source}
        await world.client.create(r.PERSISTENTVOLUMES, {"metadata": {"name": name}, "spec": volume})
        metadata = {"name": "csi-" + hashlib.sha256(f"{name}disks.example.coma".encode()).hexdigest()}
        spec = {"attacher": "disks.example.com", "nodeName": "a", "source": {"persistentVolumeName": name}}
        await world.client.create(r.VOLUMEATTACHMENTS, {"metadata": metadata, "spec": spec})
    await world.until(lambda: is_attached("mounted"))
    await world.client.patch(r.NODES, "a", release, subresource="status" if "status" in release else "")
    await world.until(is_attached)


async def test_a_node_lists_a_volume_from_its_attachment_to_its_detachment(world):
    async def lists(*expected):
        return tuple((await world.client.get(r.NODES, "a"))["status"].get("volumesAttached") or ()) == expected

    name, attachment = "kubernetes.io/csi/d.example^1", "csi-" + hashlib.sha256(b"1d.examplea").hexdigest()
    reporting = {"name": "a", "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}
    own = [{"name": "kubernetes.io/iscsi/1", "devicePath": "/dev/sdb"}]
    await world.client.create(r.NODES, {"metadata": {"name": "unmanaged"}, "status": {"volumesAttached": own}})
    await world.client.create(r.NODES, {"metadata": reporting, "status": {"volumesInUse": [name]}})
    spec = {"attacher": "d.example", "nodeName": "a", "source": {"persistentVolumeName": "pv"}}
    await world.client.create(r.VOLUMEATTACHMENTS, {"metadata": {"name": attachment}, "spec": spec})
    await world.client.patch(r.VOLUMEATTACHMENTS, attachment, {"status": {"attached": True}}, subresource="status")
    source = {"driver": "d.example", "volumeHandle": "1"}
    volume = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "csi": source}
    await world.client.create(r.PERSISTENTVOLUMES, {"metadata": {"name": "pv"}, "spec": volume})
    await world.until(lambda: lists({"name": name, "devicePath": ""}))
    await world.client.patch(r.NODES, "a", {"status": {"volumesInUse": []}}, subresource="status")
    await world.until(lists)
    assert (await world.client.get(r.NODES, "unmanaged"))["status"].get("volumesAttached") == own


@pytest.mark.parametrize(
    ("user", "node", "address", "is_approved"),
    [
        ("a", "a", "10.89.0.1", True),
        ("a", "a", "10.96.0.1", False),
        ("b", "a", "10.89.0.1", False),
        ("b", "b", "10.89.1.1", False),
        ("d", "d", "10.96.0.1", False),
    ],
)
def test_a_node_serves_only_at_its_own_gateway(user, node, address, is_approved):
    ranges = {"a": "10.89.0.0/24", "b": "10.89.1.0/24", "c": "10.89.1.0/24", "d": "10.96.0.0/24"}
    nodes = [{"metadata": {"name": name}, "spec": {"podCIDR": cidr}} for name, cidr in ranges.items()]
    spec = certificate_request(ec.generate_private_key(ec.SECP256R1()), node, address)
    assert is_own_gateway({**spec, "username": f"system:node:{user}"}, nodes) is is_approved
