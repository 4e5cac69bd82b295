"""The public CSI hostpath driver and its registrar, in a pod as their manifests have them.

The peers are hostpathplugin and csi-node-driver-registrar, both static, and csi-provisioner.
The test does the work of the attacher. The driver refuses calls that come out of order.
"""

import asyncio
import json
import os
import signal
from dataclasses import dataclass
from pathlib import Path

import pytest

from sextant._shared.wire.grpc import GrpcChannel
from sextant._shared.wire.grpc.stubs import Stub
from sextant._systems.kubernetes.node.plugins.protocols import CSI
from tests.support.clusters import IMAGE, Cluster, Kubectl, needs_kubectl, needs_node, own_namespace, until
from tests.support.peers import needs_peer, peer

pytestmark = [
    *needs_node,
    *needs_kubectl,
    needs_peer("hostpathplugin"),
    pytest.mark.xdist_group("node-cluster-tools"),
    pytest.mark.timeout(600),
]

DRIVER = "hostpath.csi.k8s.io"
CAPABILITY = {"mount": {}, "accessMode": {"mode": "SINGLE_NODE_MULTI_WRITER"}}
MANIFEST = """
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {{name: hostpath.csi.k8s.io}}
spec: {{volumeLifecycleModes: [Persistent, Ephemeral], podInfoOnMount: true, fsGroupPolicy: File}}
---
apiVersion: v1
kind: Pod
metadata: {{name: driver}}
spec:
  containers:
  - name: hostpath
    image: {image}
    command: [sh, -c, 'busybox --install -s /bin; exec /plugin "$@"', sh]
    args: ["--endpoint=unix:///csi/csi.sock", --nodeid=node-1, --enable-attach, --check-volume-lifecycle]
    securityContext: {{privileged: true, runAsUser: 0}}
    volumeMounts:
    - {{name: plugin, mountPath: /plugin, readOnly: true}}
    - {{name: socket, mountPath: /csi}}
    - {{name: data, mountPath: /csi-data-dir}}
    - {{name: pods, mountPath: {root}/pods, mountPropagation: Bidirectional}}
    - {{name: plugins, mountPath: {root}/plugins, mountPropagation: Bidirectional}}
  - name: registrar
    image: {image}
    command: [/registrar, --csi-address=/csi/csi.sock, --kubelet-registration-path={root}/plugins/hostpath/csi.sock]
    securityContext: {{runAsUser: 0}}
    volumeMounts:
    - {{name: registrar, mountPath: /registrar, readOnly: true}}
    - {{name: socket, mountPath: /csi}}
    - {{name: registration, mountPath: /registration}}
  volumes:
  - {{name: plugin, hostPath: {{path: {plugin}}}}}
  - {{name: registrar, hostPath: {{path: {registrar}}}}}
  - {{name: plugins, hostPath: {{path: {root}/plugins, type: Directory}}}}
  - {{name: registration, hostPath: {{path: {root}/plugins_registry, type: Directory}}}}
  - {{name: socket, hostPath: {{path: {root}/plugins/hostpath, type: DirectoryOrCreate}}}}
  - {{name: pods, hostPath: {{path: {root}/pods, type: DirectoryOrCreate}}}}
  - {{name: data, hostPath: {{path: {data}, type: DirectoryOrCreate}}}}
"""


@dataclass
class Driver:
    kubectl: Kubectl
    root: Path
    data: Path

    def control(self, method: str, **request) -> dict:
        async def call() -> dict:
            channel = GrpcChannel(f"unix://{self.root}/plugins/hostpath/csi.sock")
            try:
                return await Stub(channel, CSI, "csi.v1.Controller").call(method, request, 60)
            finally:
                await channel.close()

        return asyncio.run(call())

    def attach(self, volume: str) -> None:
        attachment = until(lambda: self.kubectl.ok("get volumeattachments -o name"), 120)
        self.control("ControllerPublishVolume", volumeId=volume, nodeId="node-1", volumeCapability=CAPABILITY)
        self.kubectl.ok(f"patch {attachment} --subresource=status -p", '{"status": {"attached": true}}')

    def detach(self, volume: str) -> None:
        until(lambda: not self.kubectl.ok("get volumeattachments -o name"), 120)
        self.control("ControllerUnpublishVolume", volumeId=volume, nodeId="node-1")

    def is_registered(self) -> bool:
        return DRIVER in self.kubectl.path("csinodes", "{..drivers}")

    def start(self) -> None:
        programs = {"plugin": peer("hostpathplugin"), "registrar": peer("csi-node-driver-registrar")}
        self.kubectl.apply(MANIFEST.format(image=IMAGE, root="/var/lib/kubelet", data=self.data, **programs))
        wait_until_ready(self.kubectl)
        until(self.is_registered, 120)

    def stop(self) -> None:
        self.kubectl.ok("delete pod driver", timeout=120)
        until(lambda: not self.is_registered(), 120)


@pytest.fixture(scope="module")
def driver(node_cluster: Cluster):
    root = node_cluster.data_dir / "node"
    with own_namespace(node_cluster, "csi") as kubectl:
        driver = Driver(kubectl, root, node_cluster.root / "csi")
        driver.start()
        yield driver
        driver.stop()


def create(kubectl: Kubectl, kind: str, name: str, **spec) -> None:
    kubectl.apply(json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}))


def create_user(kubectl: Kubectl, name: str, **source) -> None:
    mounts = [{"name": "v", "mountPath": "/v"}, {"name": "v", "mountPath": "/part", "subPath": "part"}]
    container = {"name": "c", "image": IMAGE, "command": ["sleep", "inf"], "volumeMounts": mounts}
    spec = {"securityContext": {"runAsUser": 1000, "fsGroup": 2000}, "terminationGracePeriodSeconds": 1}
    create(kubectl, "Pod", name, containers=[container], volumes=[{"name": "v", **source}], **spec)


def wait_until_ready(kubectl: Kubectl) -> None:
    waited = kubectl("wait --for=condition=Ready pod --all --timeout=90s", timeout=300)
    assert waited.code == 0, kubectl.ok("get events")


def test_an_inline_volume_lives_as_long_as_its_pod(driver: Driver, pods: Kubectl) -> None:
    create_user(pods, "a", csi={"driver": DRIVER})
    wait_until_ready(pods)
    pods.ok("exec a -- sh -c 'echo inline >/v/f'")
    (file,) = driver.data.glob("csi-*/f")
    assert (file.read_text(), file.stat().st_gid) == ("inline\n", 2000)
    pods.ok("delete pod a", timeout=120)
    assert not file.parent.exists()


def test_a_claim_outlives_its_pods_the_node_and_the_driver(driver: Driver, pods: Kubectl) -> None:
    volume = driver.control("CreateVolume", name="disk", volumeCapabilities=[CAPABILITY])["volume"]["volumeId"]
    size, both = {"storage": "1Mi"}, {"accessModes": ["ReadWriteOnce"], "storageClassName": "hostpath"}
    create(pods, "PersistentVolume", "hostpath", capacity=size, csi={"driver": DRIVER, "volumeHandle": volume}, **both)
    create(pods, "PersistentVolumeClaim", "c", resources={"requests": size}, **both)
    create_user(pods, "writer", persistentVolumeClaim={"claimName": "c"})
    driver.attach(volume)
    wait_until_ready(pods)
    pods.ok("exec writer -- sh -c 'echo kept >/part/f'")

    os.kill(pods.cluster.pid_of("node"), signal.SIGKILL)
    driver.stop()
    driver.start()
    create_user(pods, "reader", persistentVolumeClaim={"claimName": "c", "readOnly": True})
    wait_until_ready(pods)
    assert pods.ok("exec writer -- cat /part/f") == "kept\n"
    pods.ok("delete pod writer", timeout=120)
    assert pods.ok("exec reader -- cat /v/part/f") == "kept\n"
    assert "Read-only" in pods.fails("exec reader -- sh -c 'echo >/v/g'")
    pods.ok("delete pod reader", timeout=120)

    driver.detach(volume)
    assert volume not in Path("/proc/self/mountinfo").read_text()
    assert (driver.data / volume / "part/f").read_text() == "kept\n"
    driver.control("DeleteVolume", volumeId=volume)


def test_the_provisioner_makes_a_volume_where_the_pod_goes(driver: Driver, pods: Kubectl) -> None:
    kind = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "late"}}
    with pods.cluster.running([peer("csi-provisioner"), f"--csi-address={driver.root}/plugins/hostpath/csi.sock"]):
        pods.apply(json.dumps(kind | {"provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer"}))
        claim = {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "late",
            "resources": {"requests": {"storage": "1Mi"}},
        }
        create_user(pods, "a", ephemeral={"volumeClaimTemplate": {"spec": claim}})
        name = until(lambda: pods.path("pvc", "{.items[*].spec.volumeName}"), 120)
        assert pods.path(f"pv {name}", "{.spec.nodeAffinity..values[0]}") == "node-1"
        driver.attach(volume := pods.path(f"pv {name}", "{.spec.csi.volumeHandle}"))
        wait_until_ready(pods)
        pods.ok("exec a -- sh -c 'echo made >/v/f'")
        assert (driver.data / volume / "f").read_text() == "made\n"
        pods.ok("delete pod a", timeout=120)
        driver.detach(volume)
        until(lambda: name not in pods.ok("get pv"), 120)
        assert not (driver.data / volume).exists()
