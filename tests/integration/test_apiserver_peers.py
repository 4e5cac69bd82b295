"""Programs for Kubernetes, on our API server: helm, a controller-runtime operator, the original's controllers.

The operator is built from modules on the network.
"""

import asyncio
import contextlib
import json
import os

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.client import resources as r
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.go_programs import built
from tests.support.peers import find_peer, needs_peer

pytestmark = pytest.mark.ci

HELM = find_peer("helm")
CONTROLLERS = find_peer("kube-controller-manager")
SCHEDULER = find_peer("kube-scheduler")
CLOCK = SystemClock()


@contextlib.asynccontextmanager
async def running(*command, env=None):
    """A program beside the test, ended with it."""
    process = await asyncio.create_subprocess_exec(
        *map(str, command), env=env, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def output(*command, env=None, seconds=60):
    async with running(*command, env=env) as process, asyncio.timeout(seconds):
        said, _ = await process.communicate()
        assert process.returncode == 0, said.decode()
        return said.decode()


async def until(condition, seconds=40):
    deadline = CLOCK.monotonic() + seconds
    while not (answer := await condition()):
        assert CLOCK.monotonic() < deadline, f"not so after {seconds} s: {condition.__name__}"
        await CLOCK.sleep(0.1)
    return answer


@needs_peer("helm")
async def test_helm_installs_upgrades_rolls_back_and_uninstalls(tmp_path):
    async with Cluster(ClusterOptions(listen=True)) as cluster:
        places = {f"HELM_{name}_HOME": str(tmp_path / name) for name in ("CACHE", "CONFIG", "DATA")}
        environment = {**os.environ, **places, "KUBECONFIG": str(cluster.kubeconfig)}

        async def helm(*arguments):
            return await output(HELM, *arguments, env=environment)

        chart = str(tmp_path / "web")
        await helm("create", chart)
        await helm("install", "web", chart, "--set", "replicaCount=0", "--wait", "--timeout=30s")
        await helm("upgrade", "web", chart, "--set", "replicaCount=0,service.type=NodePort", "--wait", "--timeout=30s")
        await helm("rollback", "web", "1")
        history = json.loads(await helm("history", "web", "-o", "json"))
        assert [one["status"] for one in history] == ["superseded", "superseded", "deployed"]
        service = await cluster.client().get(r.SERVICES, "web", "default")
        assert service["spec"]["type"] == "ClusterIP"
        await helm("uninstall", "web", "--wait", "--timeout=30s")
        left = await cluster.client().list(r.DEPLOYMENTS, "default")
        assert left["items"] == []


@needs_peer("curl")
async def test_curl_hears_why_its_body_is_refused(tmp_path):
    body = tmp_path / "body"
    body.write_bytes(b"{" + b" " * 200_000 + b"}")
    async with Cluster(ClusterOptions(listen=True)) as cluster:
        url = "https://{}:{}/api/v1/namespaces".format(*cluster.address)
        for _ in range(12):
            said = await output("curl", "-ks", "-H", "Authorization: Bearer wrong", "-d", f"@{body}", url)
            assert json.loads(said)["reason"] == "Unauthorized"


# ------------------------------------------------------------------------------------------- the original's controllers
TEMPLATE = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "app:1"}]}}
SELECTOR = {"matchLabels": {"app": "web"}}


@pytest.mark.slow
@needs_peer("kube-controller-manager", "kube-scheduler")
async def test_the_originals_controllers_and_scheduler_do_all_the_work(tmp_path):
    """Only the provisioner of local volumes is ours: to them it is one like any other."""
    own = ("local-volume-provisioner",)
    async with Cluster(ClusterOptions(controllers=own, scheduler=False, listen=True)) as cluster:
        config, client = cluster.kubeconfig, cluster.client()
        common = [
            f"--{name}={config}" for name in ("kubeconfig", "authentication-kubeconfig", "authorization-kubeconfig")
        ]
        common += ["--bind-address=127.0.0.1", f"--cert-dir={tmp_path}", "--leader-elect=false"]
        async with (
            running(CONTROLLERS, *common, f"--secure-port={free_port()}", "--use-service-account-credentials"),
            running(SCHEDULER, *common, f"--secure-port={free_port()}"),
        ):
            marks = {"sextant.dev/volumes": "/nowhere"}
            labels = {"kubernetes.io/hostname": "n1"}
            await client.create(r.NODES, {"metadata": {"name": "n1", "labels": labels, "annotations": marks}})
            ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": rfc3339(CLOCK.now())}
            room = {"cpu": "4", "memory": "8Gi", "pods": "10"}
            status = {"capacity": room, "allocatable": room, "conditions": [ready]}
            await client.patch(r.NODES, "n1", {"status": status}, subresource="status")
            size = {"storage": "1Gi"}
            volume = {"capacity": size, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/nowhere"}}
            await client.create(r.PERSISTENTVOLUMES, {"metadata": {"name": "v"}, "spec": volume})
            claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}, "storageClassName": ""}
            await client.create(r.PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "c"}, "spec": claim}, "default")
            kind = {"provisioner": "sextant.dev/local", "volumeBindingMode": "WaitForFirstConsumer"}
            await client.create(r.STORAGECLASSES, {"metadata": {"name": "standard"}, **kind})
            late = {"volumeClaimTemplate": {"spec": {**claim, "storageClassName": "standard"}}}
            template = {**TEMPLATE, "spec": {**TEMPLATE["spec"], "volumes": [{"name": "v", "ephemeral": late}]}}
            deployment = {"replicas": 3, "selector": SELECTOR, "template": template}
            await client.create(r.DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": deployment}, "default")

            async def placed():
                pods = (await client.list(r.PODS, "default"))["items"]
                return len(pods) == 3 and all(pod["spec"].get("nodeName") == "n1" for pod in pods)

            async def bound():
                found = (await client.list(r.PERSISTENTVOLUMECLAIMS, "default"))["items"]
                return len(found) == 4 and all(one["status"]["phase"] == "Bound" for one in found)

            await until(placed)
            await until(bound)
            await client.delete(r.DEPLOYMENTS, "web", "default")

            async def collected():
                return not (await client.list(r.REPLICASETS, "default"))["items"]

            await until(collected)


# --------------------------------------------------------------------------------------------------------- an operator
MODULE = """module peer

go 1.26.0

require sigs.k8s.io/controller-runtime v0.25.3
"""
PROGRAM = """package main

import (
    "context"
    "fmt"
    "time"

    corev1 "k8s.io/api/core/v1"
    apiext "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
    apierrors "k8s.io/apimachinery/pkg/api/errors"
    metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
    "k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
    "k8s.io/apimachinery/pkg/runtime"
    "k8s.io/apimachinery/pkg/runtime/schema"
    core "k8s.io/client-go/kubernetes/scheme"
    ctrl "sigs.k8s.io/controller-runtime"
    "sigs.k8s.io/controller-runtime/pkg/client"
    "sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
    "sigs.k8s.io/controller-runtime/pkg/metrics/server"
)

const finalizer = "example.org/clean"

var key = client.ObjectKey{Namespace: "default", Name: "one"}

func site() *unstructured.Unstructured {
    u := &unstructured.Unstructured{}
    u.SetGroupVersionKind(schema.GroupVersionKind{Group: "example.org", Version: "v1", Kind: "Site"})
    u.SetNamespace(key.Namespace)
    u.SetName(key.Name)
    return u
}

// Each site has a config map with its text, and says in its status which text it has seen.
type reconciler struct{ client.Client }

func (r reconciler) Reconcile(ctx context.Context, q ctrl.Request) (ctrl.Result, error) {
    s := site()
    if err := r.Get(ctx, q.NamespacedName, s); err != nil {
        return ctrl.Result{}, client.IgnoreNotFound(err)
    }
    if s.GetDeletionTimestamp() != nil {
        controllerutil.RemoveFinalizer(s, finalizer)
        return ctrl.Result{}, r.Update(ctx, s)
    }
    if controllerutil.AddFinalizer(s, finalizer) {
        return ctrl.Result{}, r.Update(ctx, s)
    }
    text, _, _ := unstructured.NestedString(s.Object, "spec", "text")
    owned := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: key.Name, Namespace: key.Namespace}}
    if _, err := controllerutil.CreateOrUpdate(ctx, r.Client, owned, func() error {
        owned.Data = map[string]string{"text": text}
        return controllerutil.SetControllerReference(s, owned, r.Scheme())
    }); err != nil {
        return ctrl.Result{}, err
    }
    before := s.DeepCopy()
    unstructured.SetNestedField(s.Object, text, "status", "seen")
    return ctrl.Result{}, r.Status().Patch(ctx, s, client.MergeFrom(before))
}

func must(err error) {
    if err != nil {
        panic(err)
    }
}

func until(what string, done func() bool) {
    for range 300 {
        if done() {
            fmt.Println(what)
            return
        }
        time.Sleep(100 * time.Millisecond)
    }
    panic("never: " + what)
}

func definition() *apiext.CustomResourceDefinition {
    raw := func(text string) *apiext.JSON { return &apiext.JSON{Raw: []byte(text)} }
    type fields = map[string]apiext.JSONSchemaProps
    spec := apiext.JSONSchemaProps{Type: "object", Default: raw("{}"), Properties: fields{"text": {Type: "string", Default: raw(`"hello"`)}}}
    status := apiext.JSONSchemaProps{Type: "object", Properties: fields{"seen": {Type: "string"}}}
    return &apiext.CustomResourceDefinition{ObjectMeta: metav1.ObjectMeta{Name: "sites.example.org"}, Spec: apiext.CustomResourceDefinitionSpec{
        Group: "example.org", Scope: "Namespaced", Names: apiext.CustomResourceDefinitionNames{Kind: "Site", Plural: "sites"},
        Versions: []apiext.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true,
            Schema:       &apiext.CustomResourceValidation{OpenAPIV3Schema: &apiext.JSONSchemaProps{Type: "object", Properties: fields{"spec": spec, "status": status}}},
            Subresources: &apiext.CustomResourceSubresources{Status: &apiext.CustomResourceSubresourceStatus{}}}}}}
}

func main() {
    ctx, stop := context.WithCancel(context.Background())
    scheme := runtime.NewScheme()
    must(core.AddToScheme(scheme))
    must(apiext.AddToScheme(scheme))
    config := ctrl.GetConfigOrDie()
    direct, err := client.New(config, client.Options{Scheme: scheme})
    must(err)
    must(direct.Create(ctx, definition()))
    until("defined", func() bool { return direct.List(ctx, &unstructured.UnstructuredList{Object: site().Object}) == nil })
    manager, err := ctrl.NewManager(config, ctrl.Options{Scheme: scheme, LeaderElection: true, LeaderElectionID: "peer",
        LeaderElectionNamespace: "default", Metrics: server.Options{BindAddress: "0"}})
    must(err)
    must(ctrl.NewControllerManagedBy(manager).For(site()).Owns(&corev1.ConfigMap{}).Complete(reconciler{manager.GetClient()}))
    must(manager.GetFieldIndexer().IndexField(ctx, &corev1.ConfigMap{}, "text", func(o client.Object) []string {
        return []string{o.(*corev1.ConfigMap).Data["text"]}
    }))
    ended := make(chan error)
    go func() { ended <- manager.Start(ctx) }()
    must(direct.Create(ctx, site()))
    has := func(text string) bool {
        found := &corev1.ConfigMapList{}
        err := manager.GetClient().List(ctx, found, client.InNamespace("default"), client.MatchingFields{"text": text})
        return err == nil && len(found.Items) == 1
    }
    until("made with the schema's default", func() bool { return has("hello") })
    owned := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: key.Name, Namespace: key.Namespace}}
    must(direct.Delete(ctx, owned))
    until("made again", func() bool { return direct.Get(ctx, key, owned) == nil })
    wanted := site()
    unstructured.SetNestedField(wanted.Object, "two", "spec", "text")
    must(direct.Apply(ctx, client.ApplyConfigurationFromUnstructured(wanted), client.FieldOwner("peer"), client.ForceOwnership))
    until("applied", func() bool { return has("two") })
    current := site()
    until("seen", func() bool {
        must(direct.Get(ctx, key, current))
        seen, _, _ := unstructured.NestedString(current.Object, "status", "seen")
        return seen == "two"
    })
    must(direct.Delete(ctx, current))
    until("finalized", func() bool { return apierrors.IsNotFound(direct.Get(ctx, key, current)) })
    until("collected", func() bool { return apierrors.IsNotFound(direct.Get(ctx, key, owned)) })
    stop()
    must(<-ended)
    fmt.Println("done")
}
"""  # noqa: E501


@pytest.mark.long
@pytest.mark.timeout(600)
async def test_an_operator_of_controller_runtime(tmp_path_factory):
    """Protobuf for built-in kinds, its own caches with an index, a lease, owned objects, finalizers and apply."""
    program = built(MODULE, PROGRAM, tmp_path_factory.mktemp("go"))
    async with Cluster(ClusterOptions(listen=True)) as cluster:
        said = await output(program, env={**os.environ, "KUBECONFIG": str(cluster.kubeconfig)}, seconds=60)
    assert said.splitlines()[-1] == "done", said
