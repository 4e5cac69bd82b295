"""Persistent volumes of the default storage class: data outlives pods and the node's agent, and goes with its claim."""

import os
import signal
from pathlib import Path

import pytest

from tests.support.clusters import IMAGE, Kubectl, needs_kubectl, needs_node, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster")]

STATEFUL_SET = f"""
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: db}}
spec:
  serviceName: db
  replicas: 2
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata: {{labels: {{app: db}}}}
    spec:
      terminationGracePeriodSeconds: 0
      securityContext: {{runAsUser: 1234, fsGroup: 4321}}
      containers:
      - name: c
        image: {IMAGE}
        command: [sh, -c, "hostname >> /data/runs; exec sleep 1000"]
        volumeMounts:
        - {{name: data, mountPath: /data}}
        - {{name: data, mountPath: /part, subPath: part, readOnly: true}}
  volumeClaimTemplates:
  - metadata: {{name: data}}
    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}}}
"""


def runs(kubectl: Kubectl, pod: str) -> list[str]:
    return kubectl.ok(f"exec {pod} -- cat /data/runs").split()


@pytest.mark.timeout(120)
def test_data_outlives_pods_and_the_node_and_goes_with_its_claim(pods: Kubectl) -> None:
    pods.apply(STATEFUL_SET)
    pods.ok("rollout status statefulset/db --timeout=30s")
    assert [runs(pods, "db-0"), runs(pods, "db-1")] == [["db-0"], ["db-1"]]
    assert pods.ok("exec db-0 -- stat -c %g /data/runs").strip() == "4321"
    assert "Read-only" in pods.fails("exec db-0 -- touch /part/x")

    pods.ok("delete pod db-0 --timeout=20s")
    os.kill(pods.cluster.pid_of("node"), signal.SIGKILL)
    pods.ok("rollout status statefulset/db --timeout=40s", timeout=50)
    until(lambda: pods("exec db-0 -- true").code == 0, 40, "exec through the new agent")
    assert runs(pods, "db-0") == ["db-0", "db-0"]

    volume = pods.path("pvc data-db-0", "{.spec.volumeName}")
    place = Path(pods.path(f"pv {volume}", "{.spec.local.path}"))
    assert (place / "runs").exists()
    pods.ok("delete pvc data-db-0 --wait=false")
    assert pods.path("pvc data-db-0", "{.status.phase}") == "Bound", "a pod uses it"
    pods.ok("delete statefulset db")
    pods.ok(f"wait --for=delete pvc/data-db-0 pv/{volume} --timeout=20s")
    assert not place.exists()
    assert pods.path("pvc data-db-1", "{.status.phase}") == "Bound"


@pytest.mark.timeout(60)
def test_an_ephemeral_volume_goes_with_its_pod(pods: Kubectl) -> None:
    pods.apply(
        f"""
apiVersion: v1
kind: Pod
metadata: {{name: p}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - {{name: c, image: {IMAGE}, command: [sleep, "1000"], volumeMounts: [{{name: scratch, mountPath: /scratch}}]}}
  volumes:
  - name: scratch
    ephemeral:
      volumeClaimTemplate:
        metadata: {{labels: {{kind: scratch}}}}
        spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}}}
"""
    )
    pods.ok("wait --for=condition=Ready pod/p --timeout=20s")
    pods.ok("exec p -- touch /scratch/x")
    assert pods.path("pvc -l kind=scratch", "{.items[*].metadata.name}") == "p-scratch"
    pods.ok("delete pod p")
    pods.ok("wait --for=delete pvc/p-scratch --timeout=20s")
