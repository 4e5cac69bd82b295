"""What further machines need of controllers: ranges, and volumes that follow their pods."""

import pytest

from sextant.client import resources as r
from sextant.client.rest import DeleteOptions
from sextant.node.machine.enrolment import EnrolmentError, claim_range


async def test_joined_nodes_get_ranges_of_their_own(world):
    assert [await claim_range(world.client, name, "192.0.2.9") for name in "aba"] == [
        "10.89.0.0/24",
        "10.89.1.0/24",
        "10.89.0.0/24",
    ]
    with pytest.raises(EnrolmentError, match="another machine"):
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
