"""A copy of a cluster that the real etcd, kube-apiserver, kube-controller-manager and kube-scheduler have built."""

from collections import Counter
from contextlib import ExitStack

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import RemoteEndpoint
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import PODS
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.apiserver.dialer import Dialer
from sextant._systems.kubernetes.controllers.pods import is_ready
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import rehearsal
from sextant._tools.plan.source import read_only, read_snapshot
from sextant._tools.simulation.node_pool import NodePool
from sextant._tools.simulation.nodes import default_nodes
from tests.support.apiservers import eventually
from tests.support.etcd_servers import Server, etcd_server
from tests.support.kube_servers import api_server, kubeconfig
from tests.support.peers import needs_peer
from tests.support.plans import apply, database, definition, deployment, manifest, service, storage_class, writes_of

PROGRAMS = ("kube-controller-manager", "kube-scheduler")
pytestmark = [pytest.mark.long, pytest.mark.timeout(300), needs_peer("etcd", "kube-apiserver", *PROGRAMS)]

OTHERS = """
{apiVersion: example.com/v1, kind: Widget, metadata: {name: one}, spec: {size: 1}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: quota}, spec: {hard: {pods: "30", configmaps: "2"}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {maxReplicas: 9, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: running}
spec:
  template:
    metadata: {annotations: {simulation.sextant.dev/run-for: forever}}
    spec: {restartPolicy: Never, containers: [{name: main, image: job}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: 0 0 * * *
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: job}]}}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: small}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: ["*"], resources: [deployments]}]
  validations: [{expression: object.spec.replicas < 10}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: small}
spec: {policyName: small, validationActions: [Deny]}
"""


def workloads(version, replicas=2):
    container = {
        "image": f"app:{version}",
        "ports": [{"name": "http", "containerPort": 80}],
        "env": [
            {"name": "EMPTY", "value": ""},
            {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        ],
        "resources": {"requests": {"cpu": "0.1", "memory": "1024Mi"}, "limits": {}},
        "readinessProbe": {"httpGet": {"port": "http"}, "initialDelaySeconds": 0},
        "securityContext": {},
    }
    volumes = [{"name": "settings", "configMap": {"name": "settings"}}, {"name": "scratch", "emptyDir": {}}]
    pod = {"volumes": volumes, "hostNetwork": False, "tolerations": [], "serviceAccountName": "default"}
    agent = deployment("agent", 0, container, "DaemonSet", {"revisionHistoryLimit": 5 + replicas}, **pod)
    return [deployment("web", replicas, container, **pod), database(replicas, container), agent]


def volume(name):
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "disk"}
    return manifest("v1", "PersistentVolume", name, spec=spec | {"csi": {"driver": "disk", "volumeHandle": name}})


def everything(version):
    services = [service("web", type="NodePort"), service("db", clusterIP="None")]
    return [definition(), storage_class(), volume("a"), volume("b"), *services, OTHERS, *workloads(version)]


async def is_serving(client):
    try:
        await client.request("GET", "/readyz")
    except (TransportError, OSError) as error:
        raise AssertionError from error


async def rolled_out(client, version):
    snapshot = await read_snapshot(
        read_only(client),
        context="x",
        default_namespace="default",
        namespaces=(),
        wanted=(),
        redactor=Redactor(),
        progress=len,
    )
    assert images(snapshot.of(PODS)) == {(f"app:{version}", True): 6}
    for resource in (resources.DEPLOYMENTS, resources.STATEFULSETS):
        assert [snapshot.of(resource)[0]["status"].get(key) for key in ("replicas", "availableReplicas")] == [2, 2]
    return snapshot


def images(pods):
    return Counter((pod["spec"]["containers"][0]["image"], is_ready(pod)) for pod in pods if "app" in meta.labels(pod))


async def original_snapshot(directory):
    with ExitStack() as stack:
        store = stack.enter_context(etcd_server(directory))
        api = api_server(directory, store.address).start()
        stack.callback(api.kill)
        config = kubeconfig(directory, api.address)
        endpoint = RemoteEndpoint(load_file(config).client_config())
        client = endpoint.client("test")
        await eventually(is_serving, client)
        for name in PROGRAMS:
            command = [name, f"--kubeconfig={config}", "--secure-port=0", "--leader-elect=false"]
            stack.callback(Server(command, "", directory / f"{name}.log").start().kill)
        await apply(client, definition())
        async with running({"nodes": NodePool(endpoint, Dialer(), directory / "nodes", default_nodes(2), ())}):
            for version in (1, 2):
                await eventually(apply, client, *everything(version))
                snapshot = await eventually(rolled_out, client, version)
        await client.close()
        return snapshot


async def test_the_copy_rests_and_rolls_only_for_another_template(tmp_path):
    snapshot = await original_snapshot(tmp_path)
    async with rehearsal(snapshot) as copy:
        client, writes = copy.cluster.client(), writes_of(copy)
        await copy.cluster.advance(25 * 3600)
        assert (copy.cluster.mirror.last_written, copy.caveats) == ("", [])

        await apply(client, *everything(2))
        await copy.settle()
        assert [(old, new) for old, new in writes if not old or not new or old.get("spec") != new.get("spec")] == []

        for version, added_revisions in ((2, 0), (1, 0), (3, 3)):
            await apply(client, *workloads(version, replicas=3))
            await copy.settle()
            assert images(copy.objects(PODS)) == {(f"app:{version}", True): 8}
            assert (
                len(copy.objects(resources.REPLICASETS) + copy.objects(resources.CONTROLLERREVISIONS))
                == 6 + added_revisions
            )
            assert (set(map(meta.uid, snapshot.of(PODS))) <= set(map(meta.uid, copy.objects(PODS)))) == (version == 2)

        with pytest.raises(StatusError, match="ValidatingAdmissionPolicy 'small'"):
            await apply(client, *workloads(3, replicas=10))
        with pytest.raises(StatusError, match="exceeded quota"):
            await apply(client, manifest("v1", "ConfigMap", "third"))
