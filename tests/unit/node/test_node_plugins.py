"""Device plug-ins and CSI drivers, as servers on real sockets beside the agent."""

import hashlib
from functools import partial

import pytest

from sextant._shared.kube.client import resources as r
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._systems.kubernetes.node.plugins import protocols
from tests.support.node_plugins import plugin

pytestmark = pytest.mark.slow

WIDGET, DRIVER = "example.com/widget", "disks.example.com"


async def test_devices(world):
    def allocate(request):
        (name,) = request["containerRequests"][0]["devicesIds"]
        return {"containerResponses": [{"envs": {"WIDGET": name}, "devices": [{"hostPath": f"/dev/{name}"}]}]}

    async def is_offered():
        status = (await world.client.get(r.NODES, "node-1"))["status"]
        return (status["capacity"].get(WIDGET), status["allocatable"].get(WIDGET)) == ("3", "2")

    async def create(name):
        await world.create(world.pod_of(name, world.container(name, resources={"limits": {WIDGET: "1"}})))

    devices = [
        {"ID": name, "health": health} for name, health in zip("abc", ("Healthy", "Unhealthy", "Healthy"), strict=True)
    ]
    directory = world.directory / "device-plugins"
    for name, device in (("first", "a"), ("second", "c")):
        await world.kill()
        await world.start()
        async with plugin(directory / "w.sock", {"ListAndWatch": {"devices": devices}, "Allocate": allocate}):
            request = {"version": "v1beta1", "endpoint": "w.sock", "resourceName": WIDGET}
            await protocols.call(directory / "kubelet.sock", protocols.DEVICE_REGISTRATION, "Register", request)
            await world.until(is_offered)
            await create(name)
            config = (await world.until(partial(world.running, name))).config
            assert {"key": "WIDGET", "value": device} in config["envs"]
            assert [one["hostPath"] for one in config["devices"]] == [f"/dev/{device}"]
    await create("third")
    assert (await world.until_phase("third", "Failed"))["reason"] == f"OutOf{WIDGET}"

    async def is_withdrawn():
        return (await world.client.get(r.NODES, "node-1"))["status"]["capacity"][WIDGET] == "0"

    await world.until(is_withdrawn)


async def attached_claim(client):
    size = {"storage": "1Gi"}
    source = {
        "driver": DRIVER,
        "volumeHandle": "disk-1",
        "nodeStageSecretRef": {"name": "key", "namespace": "kube-system"},
    }
    await client.create(r.SECRETS, {"metadata": {"name": "key"}, "stringData": {"word": "open"}}, "kube-system")
    await client.create(
        r.CSIDRIVERS,
        {
            "metadata": {"name": DRIVER},
            "spec": {
                "podInfoOnMount": True,
                "volumeLifecycleModes": ["Persistent", "Ephemeral"],
                "tokenRequests": [{"audience": "vault"}],
                "serviceAccountTokenInSecrets": True,
            },
        },
    )
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": size,
        "csi": source,
        "claimRef": {"name": "c", "namespace": "default"},
    }
    await client.create(r.PERSISTENTVOLUMES, {"metadata": {"name": "pv"}, "spec": spec})
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}, "volumeName": "pv"}
    claim = await client.create(r.PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "c"}, "spec": spec}, "default")
    await client.update_status(r.PERSISTENTVOLUMECLAIMS, {**claim, "status": {"phase": "Bound"}})
    name = "csi-" + hashlib.sha256(f"disk-1{DRIVER}node-1".encode()).hexdigest()
    spec = {"attacher": DRIVER, "nodeName": "node-1", "source": {"persistentVolumeName": "pv"}}
    made = await client.create(r.VOLUMEATTACHMENTS, {"metadata": {"name": name}, "spec": spec})
    await client.update_status(
        r.VOLUMEATTACHMENTS, {**made, "status": {"attached": True, "attachmentMetadata": {"lun": "4"}}}
    )


async def test_csi(world):
    answers = {
        "GetInfo": {"type": "CSIPlugin", "name": DRIVER, "supportedVersions": ["1.0.0"]},
        "NodeGetInfo": {"nodeId": "n", "accessibleTopology": {"segments": {"example.com/rack": "7"}}},
        "NodeGetCapabilities": {"capabilities": [{"rpc": {"type": "STAGE_UNSTAGE_VOLUME"}}]},
    }
    await attached_claim(world.client)
    async with plugin(world.directory / "plugins_registry" / "d.sock", answers) as calls:

        def asked(method):
            return [request for name, request in calls if name == method]

        await world.start()
        assert await world.until(lambda: asked("NotifyRegistrationStatus")) == [{"pluginRegistered": True, "error": ""}]
        assert (await world.client.get(r.CSINODES, "node-1"))["spec"]["drivers"][0]["topologyKeys"] == [
            "example.com/rack"
        ]
        claimed = {"persistentVolumeClaim": {"claimName": "c"}}
        for name, source in (("a", claimed), ("b", claimed), ("inline", {"csi": {"driver": DRIVER}})):
            container = world.container(name, volumeMounts=[{"name": "v", "mountPath": "/v"}])
            await world.create(world.pod_of(name, container, volumes=[{"name": "v", **source}]))
            await world.until_ready(name)
            published = asked("NodePublishVolume")[-1]
            assert world.running(name).config["mounts"][0]["hostPath"] == published["targetPath"]
            assert published["volumeContext"]["csi.storage.k8s.io/pod.name"] == name
            assert '"vault"' in published["secrets"]["csi.storage.k8s.io/serviceAccount.tokens"]
            assert "csi.storage.k8s.io/serviceAccount.tokens" not in published["volumeContext"]
        staged = asked("NodeStageVolume")[-1]
        assert (staged["volumeId"], staged["secrets"], staged["publishContext"]) == (
            "disk-1",
            {"word": "open"},
            {"lun": "4"},
        )

        await world.kill()
        await world.start()
        answers["NodeUnpublishVolume"] = GrpcError(Status.INTERNAL, "busy")
        await world.delete("a")
        await world.until(lambda: len(asked("NodeUnpublishVolume")) > 1)
        assert await world.exists("a")
        del answers["NodeUnpublishVolume"]
        await world.until_gone("a")
        assert asked("NodeUnstageVolume") == []
        await world.delete("b")
        await world.until_gone("b")
        assert [one["stagingTargetPath"] for one in asked("NodeUnstageVolume")] == [staged["stagingTargetPath"]]
