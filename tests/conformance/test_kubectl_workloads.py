"""kubectl rollout, scale, autoscale, wait and delete, on a cluster whose pods stay pending."""

import pytest

from tests.support.clusters import Kubectl, needs_kubectl, until

pytestmark = [*needs_kubectl, pytest.mark.xdist_group("api-cluster")]


@pytest.fixture
def web(kubectl: Kubectl) -> Kubectl:
    kubectl.ok("create deployment web --image=nginx --replicas=3")
    until(lambda: len(kubectl.ok("get pods -l app=web -o name").splitlines()) == 3, what="three pods")
    return kubectl


def test_rollout_history_and_undo(web: Kubectl) -> None:
    web.ok("annotate deployment web kubernetes.io/change-cause=first")
    until(lambda: "first" in web.ok("rollout history deployment/web"), what="the cause of the first revision")
    web.ok("set image deployment/web nginx=nginx:2")
    until(lambda: web.ok("rollout history deployment/web").count("\n") == 5, what="two revisions")
    assert "1         first" in web.ok("rollout history deployment/web")
    assert "nginx:2" in web.ok("rollout history deployment/web --revision=2")
    assert web.ok("rollout undo deployment/web") == "deployment.apps/web rolled back\n"
    assert web.path("deployment web", "{.spec.template.spec.containers[0].image}") == "nginx"
    assert "unable to find specified revision 77" in web.fails("rollout undo deployment/web --to-revision=77")


def test_rollout_status_pause_resume_restart(web: Kubectl) -> None:
    web.ok("wait --for=jsonpath={.status.updatedReplicas}=3 deployment/web")
    waiting = web.timed_out("rollout status deployment/web --timeout={}", "Waiting for deployment")
    assert (waiting.code, "0 of 3 updated replicas are available" in waiting.out) == (1, True)
    assert "Waiting for deployment" in web.ok("rollout status deployment/web --watch=false")
    assert web.ok("rollout pause deployment/web") == "deployment.apps/web paused\n"
    assert 'deployments.apps "web" is already paused' in web.fails("rollout pause deployment/web")
    assert "can't restart paused deployment" in web.fails("rollout restart deployment/web")
    assert web.ok("rollout resume deployment/web") == "deployment.apps/web resumed\n"
    assert web.ok("rollout restart deployment/web") == "deployment.apps/web restarted\n"
    annotations = web.get("deployment web")["spec"]["template"]["metadata"]["annotations"]
    assert "kubectl.kubernetes.io/restartedAt" in annotations


def test_scale(web: Kubectl) -> None:
    assert web.ok("scale deployment/web --replicas=2") == "deployment.apps/web scaled\n"
    assert "Expected replicas to be 9, was 2" in web.fails("scale deployment/web --replicas=1 --current-replicas=9")
    assert (
        "expected resource version to be 1"
        in web.fails("scale deployment/web --replicas=1 --resource-version=1").lower()
    )
    web.ok("scale deployment -l app=web --replicas=0")
    until(lambda: web.ok("get pods -l app=web -o name") == "", what="no pods")
    replica_set = web.ok("get replicaset -o name").strip()
    assert web.ok(f"scale {replica_set} --replicas=0") == f"{replica_set} scaled\n"


def test_autoscale(web: Kubectl) -> None:
    said = web.ok("autoscale deployment web --min=1 --max=5 --cpu-percent=50")
    assert said == "horizontalpodautoscaler.autoscaling/web autoscaled\n"
    row = web.ok("get hpa web --no-headers").split()
    assert row[:5] == ["web", "Deployment/web", "cpu:", "<unknown>/50%", "1"]
    metrics = web.get("horizontalpodautoscalers.v1.autoscaling web")
    assert (metrics["apiVersion"], metrics["spec"]["targetCPUUtilizationPercentage"]) == ("autoscaling/v1", 50)


def test_wait(web: Kubectl) -> None:
    assert web.ok("wait --for=jsonpath={.spec.replicas}=3 deployment/web") == "deployment.apps/web condition met\n"
    assert web.ok("wait --for=condition=Progressing deployment/web") == "deployment.apps/web condition met\n"
    assert web.ok("wait --for=condition=Available=false deployment/web") == "deployment.apps/web condition met\n"
    in_vain = "timed out waiting for the condition"
    assert web.timed_out("wait --for=condition=Available deployment/web --timeout={}", in_vain).code == 1
    assert 'deployments.apps "none" not found' in web.fails(
        "wait --for=condition=Available deployment/none --timeout=30s"
    )
    assert web.ok("wait --for=create deployment/web") == "deployment.apps/web condition met\n"
    with web.running("wait --for=delete deployment/web --timeout=20s") as waiting:
        web.ok("delete deployment web")
        assert waiting.wait(20) == 0
    assert web.timed_out("wait --for=create configmap/never --timeout={}", "timed out").code == 1


def test_delete_in_the_background_and_in_the_foreground(web: Kubectl) -> None:
    assert web.delete("deployment web --cascade=background") == 'deployment.apps "web" deleted\n'
    until(lambda: web.ok("get replicaset,pods -o name") == "", what="nothing left")
    web.ok("create deployment web --image=nginx --replicas=2")
    until(lambda: web.ok("get pods -o name").count("pod/") == 2, what="two pods")
    web.ok("delete deployment web --cascade=foreground --timeout=20s")
    assert web.ok("get deployment,replicaset,pods -o name") == "", "in the foreground the owner goes last"


def test_delete_leaving_orphans(web: Kubectl) -> None:
    replica_set = web.ok("get replicaset -o name").strip()
    web.ok("delete deployment web --cascade=orphan")
    assert "ownerReferences" not in web.get(replica_set)["metadata"]
    assert web.ok("get pods -l app=web -o name").count("pod/") == 3
    web.ok(f"delete {replica_set} --cascade=orphan")
    assert web.ok("delete pods -l app=web").count(" deleted") == 3
    web.ok("create job once --image=busybox -- date")
    until(lambda: web.ok("get pods -l job-name=once -o name"), what="the job's pod")
    web.ok("delete job once --cascade=orphan")
    assert web.ok("delete pods -l job-name=once --timeout=60s").count(" deleted") == 1


def test_delete_variants(kubectl: Kubectl) -> None:
    for number in range(6):
        kubectl.ok(f"create configmap c{number}")
    assert kubectl.delete("configmap c0 --dry-run=server") == 'configmap "c0" deleted (server dry run)\n'
    assert kubectl.delete("configmap c0 --now") == 'configmap "c0" deleted\n'
    assert kubectl.ok("delete configmap c1 -o name") == "configmap/c1\n"
    assert 'configmaps "c1" not found' in kubectl.fails("delete configmap c1")
    assert kubectl.ok("delete configmap c1 --ignore-not-found") == ""
    assert kubectl.delete("configmap --field-selector=metadata.name=c2") == 'configmap "c2" deleted\n'
    kubectl.ok("label configmap c3 x=y")
    assert kubectl.delete("configmap -l x=y") == 'configmap "c3" deleted\n'
    assert kubectl.ok("delete configmap,secret -l nothing=here") == "No resources found\n"
    kubectl.ok("run box --image=busybox")
    said = kubectl("delete pod box --grace-period=0 --force")
    assert (said.code, kubectl.without_namespace(said.out)) == (0, 'pod "box" force deleted\n')
    assert "Immediate deletion does not wait" in said.err
    assert kubectl.ok("delete configmap --all --wait=false").count(" deleted") >= 2
    until(lambda: "kube-root-ca.crt" in kubectl.ok("get configmap -o name"), what="the published root certificate")


def test_finalizers_hold_an_object(kubectl: Kubectl) -> None:
    kubectl.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: held, finalizers: [example.com/hold]}\n")
    assert kubectl.timed_out("delete configmap held --timeout={}", "timed out").code == 1
    assert kubectl.path("configmap held", "{.metadata.deletionTimestamp}") != ""
    kubectl.ok("patch configmap held --type=merge -p", '{"metadata":{"finalizers":null}}')
    kubectl.fails("get configmap held")


def test_deleting_a_namespace_deletes_what_is_in_it(web: Kubectl) -> None:
    name = f"gone-{web.namespace}"
    web.ok(f"create namespace {name}")
    web.ok(f"create deployment web --image=nginx -n {name}")
    web.ok(f"create configmap conf -n {name}")
    assert web.ok(f"delete namespace {name} --timeout=30s") == f'namespace "{name}" deleted\n'
    assert web.ok(f"get deployment,pods,configmaps -n {name} -o name") == ""
    said = web.fails(f"create configmap conf -n {name}")
    assert f'namespaces "{name}" not found' in said
