"""Secret and token volumes are in memory, also after a reboot."""

import contextlib
import json
import subprocess
import sys
from pathlib import Path

import pytest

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

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(900)]

TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount/token"


def create_pod(kubectl, name, command="sleep 9999", **spec):
    mounts = [{"name": "login", "mountPath": "/login"}, {"name": "login", "mountPath": "/key", "subPath": "key"}]
    spec |= {
        "containers": [{"name": "c", "image": IMAGE, "command": ["busybox", *command.split()], "volumeMounts": mounts}],
        "volumes": [{"name": "login", "secret": {"secretName": "login", "defaultMode": 0o400}}],
        "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}, "runAsUser": 7, "fsGroup": 8},
        "terminationGracePeriodSeconds": 1,
    }
    kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}))


def wait_for_key(kubectl, pod, value):
    until(lambda: kubectl(f"exec {pod} -- cat /login/key").out == value, 150, f"{value} in the pod {pod}")


def file_systems(kubectl, pod):
    return set(kubectl.ok(f"exec {pod} -- busybox stat -f -c %T /login/key /key {TOKEN}").split())


def test_no_secret_is_written_to_the_disk(tmp_path):
    with network_namespace() as prefix, contextlib.ExitStack() as stack:
        cluster = Cluster(tmp_path, prefix)
        stack.callback(cluster.stop)
        kubectl = Kubectl(cluster, "default")
        cluster.start("--only", "node", "--node-name", "n")
        subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
        assert cluster.sextant("image load", str(tmp_path / "hello.tar")).code == 0
        kubectl.ok("create secret generic login --from-literal key=first")
        create_pod(kubectl, "old")
        wait_for_key(kubectl, "old", "first")

        kubectl.ok("patch secret login -p", '{"stringData": {"key": "second"}}')
        create_pod(kubectl, "new")
        create_pod(kubectl, "once", "cat /key", restartPolicy="Never")
        for pod in ("old", "new"):
            wait_for_key(kubectl, pod, "second")
        assert kubectl.path("pod old", "{.status.containerStatuses[0].restartCount}") == "0"
        assert file_systems(kubectl, "new") == {"tmpfs"}
        until(lambda: kubectl.path("pod once", "{.status.phase}") == "Succeeded")
        finished = kubectl.path("pod once", "{.metadata.uid}")
        until(lambda: finished not in Path("/proc/self/mountinfo").read_text())

        cluster.stop()  # like a reboot, it takes the containers and mounts, and leaves the pods' directories
        assert str(tmp_path) not in Path("/proc/self/mountinfo").read_text()
        cluster.start("--only", "node")
        for pod in ("old", "new"):
            wait_for_key(kubectl, pod, "second")
            assert file_systems(kubectl, pod) == {"tmpfs"}
    assert [path for path in cluster.data_dir.glob("node/pods/*/volumes/**/*") if not path.is_dir()] == []
    assert str(tmp_path) not in Path("/proc/self/mountinfo").read_text()
    forgotten = Cluster(tmp_path).sextant("forget", "--yes")
    assert forgotten.code == 0, forgotten.err
    assert not (cluster.data_dir / "node").exists()
