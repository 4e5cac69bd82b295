"""What a CSI driver in a pod and its sidecars need of the node: paths, fsGroup, expansion, usage and release."""

import os
from contextlib import asynccontextmanager
from pathlib import Path

import orjson
import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.wire.grpc import GrpcError, Status
from tests.support.node_plugins import plugin

pytestmark = pytest.mark.slow

DRIVER, GIB = "disks.example.com", 1 << 30
PENDING = {
    "allocatedResources": {"storage": "2Gi"},
    "allocatedResourceStatuses": {"storage": "NodeResizePending"},
    "conditions": [{"type": "FileSystemResizePending", "status": "True"}],
}


@asynccontextmanager
async def driver(world, *capabilities, is_in_pod=False, policy=None, **answers):
    """Start the node and a driver; yields a function from a method to its requests so far."""
    answers |= {
        "GetInfo": {"type": "CSIPlugin", "name": DRIVER, "supportedVersions": ["1.0.0"]},
        "NodeGetInfo": {"nodeId": "n"},
        "NodeGetCapabilities": {"capabilities": [{"rpc": {"type": name}} for name in capabilities]},
    }
    if is_in_pod:
        answers["GetInfo"]["endpoint"] = "/var/lib/kubelet/plugins_registry/d"
    spec = {"attachRequired": False, **(policy or {})}
    await world.client.create(r.CSIDRIVERS, {"metadata": {"name": DRIVER}, "spec": spec})
    async with plugin(world.directory / "plugins_registry" / "d", answers) as calls:
        await world.start()
        await world.until(lambda: any(name == "NotifyRegistrationStatus" for name, _ in calls))
        yield lambda method: [request for name, request in calls if name == method]


async def bind_claim(world, mode="ReadWriteOnce", fs_type="", **spec):
    size, secret = {"storage": "1Gi"}, {"name": "key", "namespace": "kube-system"}
    await world.client.create(r.SECRETS, {"metadata": secret, "stringData": {"word": "open"}})
    source = {"driver": DRIVER, "volumeHandle": "disk-1", "fsType": fs_type, "nodeExpandSecretRef": secret}
    spec |= {"accessModes": [mode]}
    volume = {"capacity": size, "csi": source, "claimRef": {"name": "c", "namespace": "default"}, **spec}
    await world.client.create(r.PERSISTENTVOLUMES, {"metadata": {"name": "pv"}, "spec": volume})
    claim = {"resources": {"requests": size}, "volumeName": "pv", **spec}
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "c"}, "spec": claim}, "default")
    await patch_claim(world, {"phase": "Bound", "capacity": size})


async def patch_claim(world, status):
    await world.client.patch(r.PERSISTENTVOLUMECLAIMS, "c", {"status": status}, "default", subresource="status")


async def claim_status(world):
    return (await world.client.get(r.PERSISTENTVOLUMECLAIMS, "c", "default"))["status"]


async def start_user(world, use=None, **spec):
    container = world.container("main", **(use or {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}))
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]
    pod = await world.create(world.pod_of("user", container, volumes=volumes, **spec))
    await world.until_ready("user")
    return pod["metadata"]["uid"]


async def refresh(world):
    """Make the node look at the pod's volumes now, rather than within a minute."""
    labels = {"at": str(world.clock.monotonic())}
    await world.client.patch(r.PODS, "user", {"metadata": {"labels": labels}}, "default")


async def resize(world, status):
    """Do what the external resizer does when the driver's controller has grown the disk."""
    await world.pass_time(2)  # for the refresh that follows the pod's start: between these writes it would expand too
    await patch_claim(world, status)
    await world.client.patch(r.PERSISTENTVOLUMES, "pv", {"spec": {"capacity": {"storage": "2Gi"}}})
    await refresh(world)


async def test_a_driver_in_a_pod_gets_the_kubelets_paths_until_the_pod_ends(world):
    async def in_use():
        return (await world.client.get(r.NODES, "node-1"))["status"].get("volumesInUse") or []

    async def is_released():
        return not await in_use()

    await bind_claim(world)
    async with driver(world, "STAGE_UNSTAGE_VOLUME", is_in_pod=True) as asked:
        uid = await start_user(world, restartPolicy="Never")
        (published,), below = asked("NodePublishVolume"), f"pods/{uid}/volumes/kubernetes.io~csi/pv/mount"
        assert published["targetPath"] == f"/var/lib/kubelet/{below}"
        assert published["stagingTargetPath"].startswith(f"/var/lib/kubelet/plugins/kubernetes.io/csi/{DRIVER}/")
        assert world.running("main").config["mounts"][0]["hostPath"] == str(world.directory / below)
        assert await in_use() == [f"kubernetes.io/csi/{DRIVER}^disk-1"]
        world.runtime.exit(world.running("main"), 0)
        await world.until(is_released)
        assert [request["targetPath"] for request in asked("NodeUnpublishVolume")] == [published["targetPath"]]
        assert [request["stagingTargetPath"] for request in asked("NodeUnstageVolume")] == [
            published["stagingTargetPath"]
        ]


async def test_a_volume_that_the_third_release_published_keeps_its_path(world):
    await bind_claim(world)
    container = world.container("main", volumeMounts=[{"name": "v", "mountPath": "/v"}])
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]
    pod = await world.create(world.pod_of("user", container, volumes=volumes))
    directory = world.directory / "pods" / pod["metadata"]["uid"] / "volumes/kubernetes.io~csi/v"
    directory.mkdir(parents=True)
    note = {"version": 1, "driverName": DRIVER, "volumeHandle": "disk-1", "staging": ""}
    (directory / "vol_data.json").write_bytes(orjson.dumps(note))
    async with driver(world) as asked:
        await world.until_ready("user")
        await world.delete("user")
        await world.until_gone("user")
    calls = asked("NodePublishVolume") + asked("NodeUnpublishVolume")
    assert [request["targetPath"] for request in calls] == [str(directory / "mount")] * 2


@pytest.mark.parametrize(
    ("mode", "status"),
    [
        ("ReadWriteOnce", PENDING),
        ("ReadWriteOnce", {"conditions": PENDING["conditions"]}),  # an older resizer
        ("ReadWriteMany", {"capacity": {"storage": "2Gi"}}),  # another node has finished
    ],
)
async def test_a_mounted_volume_is_expanded_once(world, mode, status):
    await bind_claim(world, mode)
    async with driver(world, "EXPAND_VOLUME") as asked:
        await start_user(world)
        await resize(world, status)
        text = 'MountVolume.NodeExpandVolume succeeded for volume "pv" node-1'
        await world.until_told("c", "FileSystemResizeSuccessful", text)
        await refresh(world)
        await world.pass_time(2)
    (request,) = asked("NodeExpandVolume")
    assert request["volumePath"] == asked("NodePublishVolume")[0]["targetPath"]
    assert (request["capacityRange"]["requiredBytes"], request["secrets"]) == (2 * GIB, {"word": "open"})
    finished = await claim_status(world)
    assert finished["capacity"] == {"storage": "2Gi"}
    assert not finished.keys() & {"conditions", "allocatedResourceStatuses"}


@pytest.mark.parametrize(
    ("code", "state"), [(Status.OUT_OF_RANGE, "NodeResizeInfeasible"), (Status.INTERNAL, "NodeResizeInProgress")]
)
async def test_a_failed_expansion_is_told_to_the_resizer_and_the_user(world, code, state):
    await bind_claim(world)
    async with driver(world, "EXPAND_VOLUME", NodeExpandVolume=GrpcError(code, "no")):
        await start_user(world)
        await resize(world, PENDING)
        text = f'MountVolume.NodeExpandVolume failed for volume "pv" : {code.name}: no'
        await world.until_told("user", "VolumeResizeFailed", text)
    status = await claim_status(world)
    assert (status["capacity"], status["allocatedResourceStatuses"]) == ({"storage": "1Gi"}, {"storage": state})
    assert [condition["type"] for condition in status["conditions"]] == ["FileSystemResizePending", "NodeResizeError"]


async def test_a_pod_waits_until_its_volume_is_expanded(world):
    await bind_claim(world)
    await patch_claim(world, PENDING)
    container = world.container("main", volumeMounts=[{"name": "v", "mountPath": "/v"}])
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]
    async with driver(world, "EXPAND_VOLUME", NodeExpandVolume=GrpcError(Status.INTERNAL, "no")) as asked:
        await world.create(world.pod_of("user", container, volumes=volumes))
        cause = 'MountVolume.NodeExpandVolume failed for volume "pv" : INTERNAL: no'
        await world.until_told("user", "FailedMount", f'MountVolume.SetUp failed for volume "v" : {cause}')
        await world.until(lambda: len(asked("NodeExpandVolume")) > 2)
        assert world.running("main") is None
        await patch_claim(world, {"capacity": {"storage": "2Gi"}, "allocatedResourceStatuses": None})
        await world.until_ready("user")


async def test_usage_is_the_drivers(world):
    await bind_claim(world)
    stats = {"usage": [{"unit": "BYTES", "total": 9, "used": 5, "available": 4}]}
    async with driver(world, "GET_VOLUME_STATS", NodeGetVolumeStats=stats):
        uid = await start_user(world)
        usage = await world.agent._services.volumes.usage(uid)
    claim = {"namespace": "default", "name": "c"}
    assert usage == [{"name": "v", "pvcRef": claim, "capacityBytes": 9, "usedBytes": 5, "availableBytes": 4}]


async def test_a_block_volume_becomes_a_device(world):
    await bind_claim(world, volumeMode="Block")
    async with driver(world) as asked:
        uid = await start_user(world, {"volumeDevices": [{"name": "v", "devicePath": "/dev/disk"}]})
        (device,) = world.running("main").config["devices"]
        await world.delete("user")
        await world.until_gone("user")
    target = str(world.directory / "plugins/kubernetes.io/csi/volumeDevices/publish/pv" / uid)
    assert not Path(target).parent.exists()
    (published,) = asked("NodePublishVolume")
    assert (published["targetPath"], published["volumeCapability"].get("block")) == (target, {})
    assert (device["hostPath"], device["containerPath"]) == (target, "/dev/disk")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to change owners")
@pytest.mark.parametrize(
    ("driver_policy", "fs_type", "pod_policy", "is_given"),
    [
        ("File", "", None, True),
        ("File", "", "OnRootMismatch", False),
        ("None", "ext4", "Always", False),
        ("ReadWriteOnceWithFSType", "ext4", "Always", True),
        ("ReadWriteOnceWithFSType", "", "Always", False),
    ],
)
async def test_fs_group_follows_both_policies(world, driver_policy, fs_type, pod_policy, is_given):
    def publish(request):
        (target := Path(request["targetPath"])).mkdir()
        (target / "restored").touch(0o600)
        os.chown(target, -1, 2000)
        target.chmod(0o2770)
        return {}

    await bind_claim(world, fs_type=fs_type)
    async with driver(world, policy={"fsGroupPolicy": driver_policy}, NodePublishVolume=publish) as asked:
        await start_user(world, securityContext={"fsGroup": 2000, "fsGroupChangePolicy": pod_policy})
    status = Path(asked("NodePublishVolume")[0]["targetPath"], "restored").stat()
    assert (status.st_gid, status.st_mode & 0o777) == ((2000, 0o660) if is_given else (0, 0o600))


async def test_a_node_changes_nothing_else_in_a_claims_status(world):
    await bind_claim(world)
    async with driver(world):
        await start_user(world)
    with pytest.raises(StatusError, match="is not allowed to update fields other than"):
        await world.agent._client.patch(
            r.PERSISTENTVOLUMECLAIMS, "c", {"status": {"phase": "Lost"}}, "default", subresource="status"
        )


async def test_a_restored_node_withdraws_the_volumes_that_it_no_longer_has(world):
    async def is_withdrawn():
        return not (await world.client.get(r.NODES, "node-1"))["status"].get("volumesInUse")

    status = {"volumesInUse": [f"kubernetes.io/csi/{DRIVER}^disk-1"]}
    await world.client.create(r.NODES, {"metadata": {"name": "node-1"}, "status": status})
    assert not await is_withdrawn()
    await world.start()
    await world.until(is_withdrawn)


async def test_a_secret_that_is_not_utf8_is_refused_and_its_key_is_named(world):
    await world.client.create(
        r.SECRETS, {"metadata": {"name": "s"}, "data": {"good": "YQ==", "raw": "/w=="}}, "default"
    )
    volumes = [{"name": "v", "csi": {"driver": DRIVER, "nodePublishSecretRef": {"name": "s"}}}]
    container = world.container("main", volumeMounts=[{"name": "v", "mountPath": "/v"}])
    async with driver(world, policy={"volumeLifecycleModes": ["Ephemeral"]}) as asked:
        await world.create(world.pod_of("user", container, volumes=volumes))
        text = 'key "raw" of secret "default/s" contains invalid UTF-8, which a CSI driver cannot be given'
        await world.until_told("user", "FailedMount", f'MountVolume.SetUp failed for volume "v" : {text}')
        assert asked("NodePublishVolume") == []
