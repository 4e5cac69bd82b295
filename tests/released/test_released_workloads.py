"""Objects that the second release stored under laxer rules: no workload rolls out, and invalid ones stay usable.

The recording is that release's control plane after it had created ``VALID``, and ``INVALID`` with a finalizer.
"""

import json

import pytest

from sextant._tools.testkit.ports import free_port
from tests.support.clusters import Cluster, Kubectl, needs_kubectl, until
from tests.support.recordings import renew_authorities, unpack

pytestmark = [*needs_kubectl, pytest.mark.long, pytest.mark.timeout(600), pytest.mark.xdist_group("released-workloads")]

WORKLOADS = "deployments,statefulsets,daemonsets,jobs"
# The release stored these zero values; today's server drops them.
POD_SPEC = {
    "hostNetwork": False,
    "serviceAccountName": "default",
    "tolerations": [{"operator": "Exists", "key": ""}],
    "containers": [{"name": "c", "image": "web:1", "tty": False, "args": [], "env": [{"name": "PROXY", "value": ""}]}],
}
LATE_HOOK = {"name": "c", "image": "web:1", "lifecycle": {"preStop": {"sleep": {"seconds": 60}}}}


def manifest(api_version, kind, name, **spec):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def workload(kind, name, pod_spec=POD_SPEC, **spec):
    template = {"metadata": {"labels": {"app": name}, "annotations": {}}, "spec": pod_spec}
    return manifest("apps/v1", kind, name, selector={"matchLabels": {"app": name}}, template=template, **spec)


VALID = [
    manifest("v1", "Node", "node-1"),
    workload("Deployment", "web", paused=False),
    workload("StatefulSet", "db"),
    workload("DaemonSet", "agent"),
    manifest("batch/v1", "Job", "once", template={"spec": {**POD_SPEC, "restartPolicy": "Never"}}),
]
INVALID = [
    workload("Deployment", "late", {"containers": [LATE_HOOK]}, replicas=0),
    workload("StatefulSet", "db.main", replicas=0),
    manifest("v1", "Pod", "late", containers=[LATE_HOOK], nodeSelector={"no": "node"}),
    manifest(
        "networking.k8s.io/v1",
        "Ingress",
        "door",
        tls=[{"secretName": "My_Cert"}],
        defaultBackend={"service": {"name": "web", "port": {"number": 80}}},
    ),
    manifest(
        "v1",
        "PersistentVolume",
        "disk",
        capacity={"storage": "1Gi"},
        accessModes=["ReadWriteOnce"],
        csi={"driver": "d"},
    ),
]


def as_list(objects):
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})


def rollout_state(kubectl):
    """Return what a rollout would change, once every controller has seen its workloads."""

    def is_observed():
        items = kubectl.get("deployments,statefulsets,daemonsets")["items"]
        return all(item["status"].get("observedGeneration") == item["metadata"]["generation"] for item in items)

    until(is_observed, what="the workloads' observed generations")
    owned = kubectl.get("pods,replicasets,controllerrevisions")["items"]
    return {(item["kind"], item["metadata"]["uid"], item["metadata"].get("deletionTimestamp")) for item in owned}


@pytest.fixture(scope="module")
def upgraded(tmp_path_factory):
    """Today's control plane on the release's data directory, and the pods and revisions that the release made."""
    new = Cluster(tmp_path_factory.mktemp("workloads"))
    before = set(map(tuple, unpack("0.1.0-second-lax-objects", new.root)["rollout"]))
    renew_authorities(new.data_dir)
    kubectl = Kubectl(new, "default")
    try:
        new.start("--only", "control-plane", "--port", str(free_port()))
        yield kubectl, before
    finally:
        new.stop()


def test_no_workload_rolls_out_when_it_is_rewritten_without_its_zero_values(upgraded):
    kubectl, before = upgraded
    kubectl.ok("get -f -", stdin=as_list(VALID))
    kubectl.ok(f"label {WORKLOADS} --all rewritten=yes")
    # A new generation makes each controller compare the rewritten template with its old revisions.
    kubectl.ok("patch deployment/web statefulset/db daemonset/agent -p", '{"spec": {"minReadySeconds": 1}}')
    assert all("hostNetwork" not in item["spec"]["template"]["spec"] for item in kubectl.get(WORKLOADS)["items"])
    assert rollout_state(kubectl) == before


def test_objects_that_are_now_invalid_can_be_read_updated_and_deleted(upgraded):
    kubectl, _ = upgraded
    names = " ".join(f"{obj['kind']}/{obj['metadata']['name']}" for obj in INVALID)
    refusals = kubectl.fails("create --validate=false --dry-run=server -f -", stdin=as_list(INVALID))
    assert refusals.count("is invalid") == len(INVALID)
    kubectl.ok(f"label {names} rewritten=again --overwrite")
    kubectl.ok("set image deployment/late pod/late statefulset/db.main c=web:2")
    kubectl.ok("scale deployment/late statefulset/db.main --replicas=1")
    kubectl.ok(f"delete {names} --wait=false")
    kubectl.ok(f"patch {names} --type=merge -p", '{"metadata": {"finalizers": null}}')
    until(lambda: not kubectl.ok(f"get {names} --ignore-not-found -o name"), what="their deletion")
