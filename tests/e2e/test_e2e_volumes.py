"""Volumes as other people's charts use them: nested, with fsGroup, and at the kubelet's standard host paths."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    Cluster,
    Kubectl,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)
from tests.support.node_plugins import plugin

pytestmark = [
    *needs_node,
    *needs_kubectl,
    pytest.mark.long,
    pytest.mark.xdist_group("node-cluster-tools"),
    pytest.mark.timeout(600),
]

STANDARD_PATHS = ("/var/lib/kubelet", "/var/log/pods", "/var/log/containers")
CLAIMED = {"persistentVolumeClaim": {"claimName": "data"}}


def create(kubectl, kind, name, api_version="v1", **fields):
    kubectl.apply(json.dumps({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}))


def create_claim(kubectl, **spec):
    spec |= {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    create(kubectl, "PersistentVolumeClaim", "data", spec=spec)


def create_pod(kubectl, name, *mounts, script="echo hello from $HOSTNAME; exec sleep inf", security=None, **spec):
    """Each of ``mounts`` is a volumeMount's fields and its volume's source."""
    container = {
        "name": "c",
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "securityContext": security or {"runAsUser": 0},
        "volumeMounts": [{"name": f"v{index}", **mount} for index, (mount, _) in enumerate(mounts)],
    }
    volumes = [{"name": f"v{index}", **source} for index, (_, source) in enumerate(mounts)]
    spec |= {"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 0}
    create(kubectl, "Pod", name, spec=spec)


def at(path, **options):
    return {"mountPath": path, **options}


def host(path, kind=""):
    return {"hostPath": {"path": path, "type": kind}}


def wait_for(kubectl, *names, phase="Running"):
    waited = kubectl(f"wait --for=jsonpath={{.status.phase}}={phase} --timeout=60s pod", *names, timeout=200)
    assert waited.code == 0, kubectl.ok("get events")


def shell(kubectl, pod, script):
    return kubectl.ok(f"exec {pod} -- busybox sh -c", script)


def host_state():
    """What a node must leave alone: the standard paths of the host, and the mounts on them and their parents."""
    points = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    mounted = [point for point in points if re.fullmatch(r"/var(/(log|lib)(/[^/]+)?)?", point)]
    return [os.path.lexists(path) for path in STANDARD_PATHS], mounted


def test_mounts_inside_api_volumes_outlast_updates(pods):
    create(pods, "ConfigMap", "outer", data={"conf": "one", "key": "replaced"})
    create(pods, "Secret", "inner", stringData={"key": "secret"})
    inner, labels = (
        {"secret": {"secretName": "inner"}},
        [{"path": "conf", "fieldRef": {"fieldPath": "metadata.labels"}}],
    )
    outers = {
        "configmap": {"configMap": {"name": "outer"}},
        "secret": inner,
        "downward": {"downwardAPI": {"items": labels}},
        "projected": {"projected": {"sources": [{"configMap": {"name": "outer"}}]}},
    }
    mounts = [(at(f"/{name}"), source) for name, source in outers.items()]
    mounts += [(at(f"/{name}/tls/deep"), inner) for name in outers]
    create_pod(pods, "app", *mounts, (at("/configmap/key", subPath="key"), inner))
    wait_for(pods, "app")
    create(pods, "ConfigMap", "outer", data={"conf": "two", "key": "replaced"})
    pods.ok("label pod app updated=yes")
    until(lambda: shell(pods, "app", "cat /configmap/conf /projected/conf /downward/conf") == 'twotwoupdated="yes"')
    assert (
        shell(pods, "app", f"cat /configmap/key {' '.join(f'/{name}/tls/deep/key' for name in outers)}") == "secret" * 5
    )


def test_a_log_shipper_finds_the_logs_whichever_directory_it_mounts(pods):
    before = host_state()
    both = [(at(path, readOnly=True), host(path, "Directory")) for path in STANDARD_PATHS[1:]]
    create_pod(pods, "two", *both)
    create_pod(pods, "parent", (at("/var/log"), host("/var/log/")))
    create_pod(pods, "part", (at("/var/log", subPath="log", readOnly=True), host("/var")))
    create_pod(pods, "root", (at("/host", readOnly=True, mountPropagation="HostToContainer"), host("/")))
    wait_for(pods, "two", "parent", "part", "root")
    status = pods.get("pod two")
    container_id = status["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
    link = f"/var/log/containers/two_{pods.namespace}_c-{container_id}.log"
    for name in ("two", "parent", "part"):
        assert shell(pods, name, f"cat {link}").endswith(" stdout F hello from two\n")
    uid = status["metadata"]["uid"]
    assert "hello from two" in shell(pods, "root", f"cat /host/var/log/pods/{pods.namespace}_two_{uid}/c/0.log")
    assert "kubernetes.io~projected" in shell(pods, "root", f"ls /host/var/lib/kubelet/pods/{uid}/volumes")
    assert set(shell(pods, "parent", "ls /var/log").split()) >= {path.name for path in Path("/var/log").glob("[!.]*")}
    shell(pods, "parent", "echo 42 >/var/log/sextant-test-positions.db")
    create_pod(
        pods, "files", (at("/db"), host("/var/log/sextant-test-positions.db", "File")), (at("/log"), host(link, "File"))
    )
    wait_for(pods, "files")
    assert re.fullmatch(r"42\n.* hello from two\n", shell(pods, "files", "cat /db /log"))
    assert not Path("/var/log/sextant-test-positions.db").exists()
    assert host_state() == before


def test_a_restored_claim_is_given_to_the_group_shown_to_backups_and_grown(pods):
    create_claim(pods)
    security = {"fsGroup": 2000}
    restore = "mkdir -m 700 /d/db && echo kept >/d/db/f && chmod 600 /d/db/f && chgrp 0 /d/db /d/db/f"
    create_pod(pods, "restore", (at("/d"), CLAIMED), script=restore, restartPolicy="Never", securityContext=security)
    create_pod(pods, "backup", (at("/host_pods", mountPropagation="HostToContainer"), host("/var/lib/kubelet/pods")))
    wait_for(pods, "restore", phase="Succeeded")
    wait_for(pods, "backup")
    create_pod(pods, "app", (at("/d"), CLAIMED), security={"runAsUser": 1000}, securityContext=security)
    wait_for(pods, "app")
    assert shell(pods, "app", "cat /d/db/f") == "kept\n"
    uid, volume = pods.path("pod app", "{.metadata.uid}"), pods.path("pvc data", "{.spec.volumeName}")
    assert shell(pods, "backup", f"cat /host_pods/{uid}/volumes/kubernetes.io~local-volume/{volume}/db/f") == "kept\n"
    pods.ok("patch pvc data -p", '{"spec": {"resources": {"requests": {"storage": "2Mi"}}}}')
    until(lambda: pods.path("pvc data", "{.status.capacity.storage}") == "2Mi")
    pods.ok("delete pod app", timeout=120)
    until(lambda: not (pods.cluster.data_dir / "node/pods" / uid).exists())
    assert (pods.cluster.data_dir / "node/volumes" / volume / "db/f").read_text() == "kept\n"


async def test_a_csi_drivers_pod_mounts_at_the_paths_that_it_is_given(pods):
    """The driver's sockets are served by the test, and its pod does the mounting."""
    mounted = "/var/lib/kubelet/pods"
    name, before, root = "disks.example.com", host_state(), pods.cluster.data_dir / "node"

    async def in_driver(script, request):
        await asyncio.to_thread(shell, pods, "driver", script.format(request["targetPath"]))
        return {}

    answers = {
        "GetInfo": {
            "type": "CSIPlugin",
            "name": name,
            "endpoint": "/var/lib/kubelet/plugins/disks/csi.sock",
            "supportedVersions": ["1.0.0"],
        },
        "NodeGetInfo": {"nodeId": "n"},
        "NodePublishVolume": lambda request: in_driver("mkdir {0} && mount -o bind /disk {0}", request),
        "NodeUnpublishVolume": lambda request: in_driver("umount {0} && rmdir {0}", request),
    }

    def start_driver():
        create_pod(pods, "early", (at("/m"), {"emptyDir": {"medium": "Memory"}}))
        wait_for(pods, "early")
        create(pods, "CSIDriver", name, "storage.k8s.io/v1", spec={"volumeLifecycleModes": ["Ephemeral"]})
        create_pod(
            pods,
            "driver",
            (at(mounted, mountPropagation="Bidirectional"), host(mounted, "Directory")),
            (at("/registration"), host("/var/lib/kubelet/plugins_registry", "Directory")),
            (at("/csi"), host("/var/lib/kubelet/plugins/disks", "DirectoryOrCreate")),
            (at("/disk"), {"emptyDir": {}}),
            security={"runAsUser": 0, "privileged": True},
        )
        wait_for(pods, "driver")

    def use_volume():
        assert shell(pods, "driver", "ls /registration /csi").split() == ["/csi:", "csi.sock", "/registration:", "r"]
        create_pod(
            pods, "user", (at("/v"), {"csi": {"driver": name}}), script="echo written >/v/f", restartPolicy="Never"
        )
        wait_for(pods, "user", phase="Succeeded")
        assert shell(pods, "driver", "cat /disk/f") == "written\n"
        until(lambda: not list(root.glob("pods/*/volumes/kubernetes.io~csi/*/*")), what="its release")
        uid = pods.path("pod early", "{.metadata.uid}")
        pods.ok("delete pod early user driver", timeout=120)
        until(lambda: uid not in Path("/proc/self/mountinfo").read_text() and not (root / "pods" / uid).exists())

    await asyncio.to_thread(start_driver)
    async with plugin(root / "plugins/disks/csi.sock", answers), plugin(root / "plugins_registry/r", answers):
        await asyncio.to_thread(use_volume)
    assert host_state() == before


def test_pods_of_the_last_release_keep_running_with_their_volumes(last_release, tmp_path):
    flags = ("--only", "node", "--port", "6443", "--node-name", "node-1")
    with network_namespace() as prefix:
        old, new = Cluster(tmp_path, [*prefix, "env", f"PYTHONPATH={last_release / 'src'}"]), Cluster(tmp_path, prefix)
        kubectl = Kubectl(new, "default")
        try:
            old.start(*flags)
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
            assert old.sextant("image load", str(tmp_path / "hello.tar")).code == 0
            create(kubectl, "ConfigMap", "conf", data={"key": "one"})
            create_claim(kubectl)
            sources = [{"emptyDir": {}}, {"emptyDir": {"medium": "Memory"}}, CLAIMED, {"configMap": {"name": "conf"}}]
            mounts = [(at(f"/v{index}"), source) for index, source in enumerate(sources)]
            script = "echo hello; while [ ! -e /end ]; do sleep 0.2; done"
            create_pod(kubectl, "app", *mounts, script=script, securityContext={"fsGroup": 2000})
            wait_for(kubectl, "app")
            shell(kubectl, "app", "for v in /v0 /v1 /v2; do echo $v >$v/f; done; chmod 600 /v2/f")
            _stop_all_but_the_pods(old)
            new.start(*flags)

            create(kubectl, "ConfigMap", "conf", data={"key": "two"})
            kubectl.ok("label pod app updated=yes")
            until(lambda: kubectl("exec app -- cat /v3/key").out == "two", 120)
            assert kubectl.path("pod app", "{.status.containerStatuses[0].restartCount}") == "0"
            create_pod(kubectl, "shipper", (at("/host", mountPropagation="HostToContainer"), host("/var")))
            wait_for(kubectl, "shipper")
            until(lambda: "app_default_c-" in shell(kubectl, "shipper", "ls /host/log/containers"))
            kubectl("exec app -- touch /end")
            until(lambda: kubectl.path("pod app", "{.status.containerStatuses[0].restartCount}") == "1")
            found = until(lambda: kubectl("exec app -- sh -c 'cat /v?/f /v3/key; stat -c %a /v2/f'").out)
            assert found == "/v0\n/v1\n/v2\ntwo600\n"
            kubectl.ok("patch pvc data -p", '{"spec": {"resources": {"requests": {"storage": "2Mi"}}}}')
            until(lambda: kubectl.path("pvc data", "{.status.capacity.storage}") == "2Mi")
        finally:
            new.stop()
    assert str(tmp_path) not in Path("/proc/self/mountinfo").read_text()


def _stop_all_but_the_pods(cluster):
    """End the supervisor as a service manager does for an upgrade."""
    layout = Layout(cluster.data_dir)
    os.kill(supervisor_pid(layout), signal.SIGTERM)
    until(lambda: supervisor_pid(layout) is None)
