"""Verdicts on clusters with webhooks and operators, and on those that were read in motion."""

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import internal
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.front import Front
from sextant._tools.plan.changes.kubectl import Manifests
from sextant._tools.plan.changes.nodes import Drain, LoseZone
from sextant._tools.plan.consequences import uncopied
from sextant._tools.plan.formats import as_text
from sextant._tools.plan.model import Applied, PlanError
from sextant._tools.plan.planner import make_plan
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import rehearsal
from sextant._tools.simulation.cluster import Cluster
from sextant._tools.simulation.nodes import NodeSpec
from tests.support.peers import needs_peer
from tests.support.plans import (
    apply,
    database,
    definition,
    deployment,
    manifest,
    service,
    snapshot_of,
    storage_class,
    without,
)

pytestmark = [needs_peer("kubectl"), pytest.mark.ci]
NEW = {"image": "app:2"}


@pytest.fixture
def plan(tmp_path):
    async def run(snapshot, *objects, source=None, **options):
        (tmp_path / "change.yaml").write_text(yamlio.dump_all(list(objects)))
        change = Manifests([str(tmp_path / "change.yaml")], **options)
        await change.prepare()
        return await make_plan(snapshot, change, redactor=Redactor(), source=source)

    return run


async def drain(snapshot):
    return await make_plan(snapshot, Drain(["node-1"]), redactor=Redactor())


def names(entries):
    return sorted({entry.object.name for entry in entries})


def cpu(amount):
    return {"resources": {"requests": {"cpu": str(amount)}}}


def budget(name, **spec):
    return manifest("policy/v1", "PodDisruptionBudget", name, spec={"selector": {"matchLabels": {"app": name}}, **spec})


async def test_new_pods_get_what_admission_gave_to_their_predecessors(plan):
    kinds = {"a": "Deployment", "b": "StatefulSet", "c": "DaemonSet", "opts-out": "Deployment"}
    services = [service(name, ports=[{"port": 80, "targetPort": "proxy"}]) for name in kinds]
    snapshot = await snapshot_of(*(deployment(name, 1, kind=kind) for name, kind in kinds.items()), *services, nodes=1)
    for pod in snapshot.of(PODS):
        sidecar = {"name": "proxy", "ports": [{"name": "proxy", "containerPort": 9, "protocol": "TCP"}], **cpu(1)}
        pod["spec"]["containers"].append(pod["spec"]["containers"][0] | sidecar)
    changed = [deployment(name, 1, NEW, kind) for name, kind in kinds.items()]
    changed[-1]["spec"]["template"]["metadata"]["annotations"] = {"linkerd.io/inject": "disabled"}
    report = await plan(snapshot, *changed)
    assert (names(report.problems), names(report.restarts)) == (["opts-out"], list(kinds))
    assert report.requests.cpu_millis == -1000


async def test_only_tolerations_from_admission_are_added(plan):
    taint = {"key": "nvidia.com/gpu", "effect": "NoSchedule"}
    toleration = taint | {"operator": "Exists"}
    nodes = [NodeSpec(name="gpu", capacity={"nvidia.com/gpu": 1})]
    snapshot = await snapshot_of(deployment("added", 1), deployment("own", 1, tolerations=[toleration]), nodes=nodes)
    snapshot.version["gitVersion"] = "v1.33.1-gke.100"
    snapshot.of(NODES)[0]["spec"]["taints"] = [taint]
    snapshot.of(PODS)[0]["spec"]["tolerations"].append(toleration)
    new = deployment("new", 1, {"resources": {"limits": {"nvidia.com/gpu": "1"}}})
    assert names(
        (await plan(snapshot, deployment("added", 1, NEW), deployment("own", 1, tolerations=[]), new)).problems
    ) == ["own"]


async def test_a_budget_that_waits_for_an_operator_blocks_no_drain():
    workloads = [deployment(name, kind="StatefulSet") for name in ("loose", "tight")]
    snapshot = await snapshot_of(*workloads, budget("loose", minAvailable=1), budget("tight", minAvailable=2), nodes=1)
    del snapshot.objects[resources.STATEFULSETS]
    for pod in snapshot.of(PODS):
        pod["metadata"]["ownerReferences"][0] |= {"apiVersion": "example.com/v1", "kind": "PodSet"}
    assert names((await drain(snapshot)).problems) == ["tight-0", "tight-1"]


async def test_a_custom_resource_may_go_with_a_service_that_an_aggregated_api_needs(plan):
    old, new = service("old"), service("new")
    for obj in (old, new):
        obj["metadata"]["labels"] = {"app": "shop"}
    old["metadata"]["annotations"] = {"kubectl.kubernetes.io/last-applied-configuration": "{}"}
    snapshot = await snapshot_of(definition(), old, manifest("example.com/v1", "Widget", "derived"))
    owner = {"apiVersion": "v1", "kind": "Service", "name": "old", "uid": meta.uid(snapshot.of(resources.SERVICES)[-1])}
    (widget,) = snapshot.of(resources.ResourceType("example.com", "v1", "widgets", "Widget"))
    widget["metadata"]["ownerReferences"] = [owner]
    api = manifest(
        "apiregistration.k8s.io/v1", "APIService", "api", spec={"service": {"namespace": "default", "name": "old"}}
    )
    api["spec"] |= {"group": "metrics.example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}
    api["metadata"]["uid"] = "api"
    snapshot.objects[resources.ResourceType("apiregistration.k8s.io", "v1", "apiservices", "APIService", False)] = [api]
    report = await plan(snapshot, new, prune=True, selector="app=shop")
    assert (names(report.problems), names(report.notes)) == (["api"], ["derived", "new"])


async def test_only_a_mounted_volume_needs_its_secret(plan):
    volumes = [{"name": "tls", "secret": {"secretName": "absent"}}]
    mounted = deployment("mounted", 1, {"volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}, volumes=volumes)
    report = await plan(await snapshot_of(), mounted, deployment("unmounted", 1, volumes=volumes))
    assert names(report.problems) == ["mounted"]


async def test_a_cron_job_s_pods_must_be_admitted(plan):
    def cron_job(name, container=None, **pod_spec):
        template = deployment(name, 1, container, restartPolicy="Never", **pod_spec)["spec"]["template"]
        spec = {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": template}}}
        return manifest("batch/v1", "CronJob", name, spec=spec)

    namespace = manifest("v1", "Namespace", "default")
    namespace["metadata"]["labels"] = {"pod-security.kubernetes.io/enforce": "baseline"}
    snapshot = await snapshot_of(namespace, cron_job("was-refused", hostPID=True), cron_job("changed"))
    refused = [cron_job(name, NEW, hostPID=True) for name in ("was-refused", "changed", "new")]
    assert names((await plan(snapshot, *refused, cron_job("admitted"))).problems) == ["changed", "new"]


async def test_what_cannot_be_judged_is_an_error_and_no_problem(plan):
    snapshot = await snapshot_of()
    for flags in (
        {"selector": "a in ("},
        {"selector": "a=b"},
        {"selector": "!a", "prune": True, "prune_allowlist": ["x"]},
    ):
        with pytest.raises(PlanError, match="kubectl failed"):
            await plan(snapshot, service("web"), **flags)
    snapshot.version["gitVersion"] = "v1.99.0"
    for server_side in (False, True):
        with pytest.raises(PlanError, match=r"futureField.*newer than Sextant"):
            await plan(snapshot, deployment("web", futureField=True), server_side=server_side)


@pytest.mark.parametrize(
    ("age", "reason", "starts"),
    [(0, "ContainerCreating", True), (600, "ContainerCreating", False), (0, "ErrImagePull", False)],
)
@pytest.mark.long(but_every=3)
async def test_a_pod_that_was_just_starting_holds_up_no_rollout(plan, age, reason, starts):
    snapshot = await snapshot_of(deployment("db", kind="StatefulSet"))
    snapshot.taken_at += age
    status = snapshot.of(PODS)[0]["status"]
    status |= {"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "True"}]}
    status["containerStatuses"][0] |= {"ready": False, "started": False, "state": {"waiting": {"reason": reason}}}
    snapshot.of(resources.STATEFULSETS)[0]["status"] |= {"readyReplicas": 1, "availableReplicas": 1}
    report = await plan(snapshot, deployment("db", 3, NEW, "StatefulSet"))
    assert (names(report.problems), names(report.restarts)) == (([], ["db"]) if starts else (["db"], []))


async def test_a_pod_that_the_list_missed_blocks_no_drain():
    snapshot = await snapshot_of(deployment("web", 3), budget("web", maxUnavailable=1))
    snapshot.objects[PODS] = [pod for pod in snapshot.of(PODS) if pod["spec"]["nodeName"] != "node-3"]
    snapshot.of(resources.PODDISRUPTIONBUDGETS)[0]["status"] |= {"disruptionsAllowed": 0, "currentHealthy": 2}
    assert not (await drain(snapshot)).problems


async def test_a_stricter_rule_must_admit_the_next_pods(plan):
    def limit_range(least):
        return manifest("v1", "LimitRange", "cpu", spec={"limits": [{"type": "Container", "min": {"cpu": str(least)}}]})

    workloads = deployment("was-refused", 1, cpu(1)), database(1, cpu(2), None), deployment("admitted", 1, cpu(3))
    assert names((await plan(await snapshot_of(*workloads, limit_range(2)), limit_range(3))).problems) == ["db"]


async def test_a_finalizer_blocks_a_drain_only_if_it_was_stuck():
    snapshot = await snapshot_of(deployment("web", 4), nodes=2)
    stuck, healthy = (pod["metadata"] for pod in snapshot.of(PODS) if pod["spec"]["nodeName"] == "node-1")
    stuck["finalizers"] = healthy["finalizers"] = ["example.com/deregister"]
    stuck["deletionTimestamp"] = meta.rfc3339(snapshot.taken_at - 3600)
    assert names((await drain(snapshot)).problems) == [stuck["name"]]


def custom_definition(kind, group):
    crd, plural = definition(), f"{kind.lower()}s"
    crd["metadata"] = {"name": f"{plural}.{group}", "annotations": {"api-approved.kubernetes.io": "unapproved"}}
    crd["spec"] |= {"group": group, "names": {"plural": plural, "kind": kind}}
    return crd


@pytest.mark.long
async def test_a_copy_of_some_namespaces_minds_the_others(plan):
    snapshot = await snapshot_of(nodes=1)
    snapshot.namespaces = ("default", "typo")
    taken, free = (
        service(f"p{port}", type="NodePort", ports=[{"port": 80, "nodePort": port}]) for port in (31000, 31001)
    )
    holder = taken | {"metadata": {"name": "holder", "namespace": "kube-system"}}
    async with Cluster() as source:
        await apply(source.client(), holder)
        report = await plan(snapshot, taken, free, source=source.client())
    assert (names(report.problems), names(report.changes)) == (["p31000"], ["p31001"])
    assert report.warnings == ["the namespace typo does not exist"]
    report = await plan(snapshot, taken, service("any", type="NodePort"))
    assert report.assumptions[0].endswith("clusterIP of these: service/p31000 in default.")
    with pytest.raises(PlanError, match="kubectl refuses -n default"):
        await plan(snapshot, holder, namespace="default", enforces_namespace=True)


async def test_a_renamed_workload_leaves_its_data_behind_but_a_smaller_one_does_not(plan):
    old, new = (database() | {"metadata": {"name": name, "labels": {"app": "db"}}} for name in ("db", "pg"))
    old["metadata"]["annotations"] = {"kubectl.kubernetes.io/last-applied-configuration": "{}"}
    snapshot = await snapshot_of(storage_class(), nodes=1)
    async with rehearsal(snapshot) as copy:
        await apply(copy.cluster.client(), old)
        await copy.settle()
        snapshot.objects = {resource: copy.objects(resource) for resource in snapshot.objects}
    text = as_text(await plan(snapshot, new, prune=True, selector="app=db"))
    assert text.startswith("Problems:\n  ! statefulset/db")
    assert "empty claims: data-pg-0" in text
    unrelated = database(container={"image": "other:1"}) | {"metadata": new["metadata"]}
    text = as_text(await plan(snapshot, unrelated, prune=True, selector="app=db"))
    assert text.startswith("Data left behind:\n  ! statefulset/db")
    assert "left behind" not in as_text(await plan(snapshot, database(1)))


@pytest.mark.parametrize("kind", ["CronJob", "Job", "Pod"])
@pytest.mark.long(but_every=3)
async def test_jobs_and_bare_pods_leave_data_behind(plan, kind):
    def user(name, claim):
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
        pod = deployment(name, volumes=volumes, restartPolicy="Never")["spec"]["template"]["spec"]
        job = {"template": {"spec": pod}}
        spec = {"Pod": pod, "Job": job, "CronJob": {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": job}}}[kind]
        metadata = {"name": name, "labels": {"app": "db"}}
        return manifest("v1" if kind == "Pod" else "batch/v1", kind, name, spec=spec, metadata=metadata)

    async def left(*objects):
        report = await plan(snapshot, *objects, prune=True, selector="app=db")
        return [entry.message.rpartition(": ")[2] for entry in report.notes if entry.category == "unused"]

    spec = database()["spec"]["volumeClaimTemplates"][0]["spec"]
    claims = (manifest("v1", "PersistentVolumeClaim", name, spec=spec) for name in ("first", "second"))
    old = user("old", "first")
    old["metadata"]["annotations"] = {"kubectl.kubernetes.io/last-applied-configuration": "{}"}
    snapshot = await snapshot_of(storage_class(), *claims, old, nodes=1)
    assert await left(user("new", "second")) == ["first"]
    assert await left(user("new", "first")) == []
    if kind == "CronJob":
        assert await left(user("old", "second")) == ["first"]


async def test_a_route_needs_a_listener_with_its_name_and_port(plan):
    group = "gateway.networking.k8s.io"
    listeners = [{"name": name, "port": port, "protocol": "HTTP"} for name, port in (("a", 80), ("b", 81))]
    gateway = manifest(f"{group}/v1", "Gateway", "edge", spec={"gatewayClassName": "any", "listeners": listeners})
    snapshot = await snapshot_of(*(custom_definition(kind, group) for kind in ("Gateway", "HTTPRoute")), gateway)
    parents = {"all": {}, "good": {"port": 81}, "name": {"sectionName": "c"}, "both": {"sectionName": "a", "port": 81}}
    routes = (
        manifest(f"{group}/v1", "HTTPRoute", name, spec={"parentRefs": [{"name": "edge", **parent}]})
        for name, parent in parents.items()
    )
    assert names((await plan(snapshot, *routes)).problems) == ["both", "name"]


async def test_namesakes_of_different_groups_stay_apart(plan):
    kinds = [("Service", "serving.knative.dev"), ("Widget", "a.example"), ("Widget", "b.example")]
    snapshot = await snapshot_of(*(custom_definition(*kind) for kind in kinds), nodes=1)
    text = as_text(
        await plan(snapshot, service("web"), *(manifest(f"{group}/v1", kind, "web") for kind, group in kinds))
    )
    assert "+ service/web" in text
    assert all(f"+ {kind.lower()}.{group}/web" in text for kind, group in kinds)


async def test_a_failure_of_the_copy_is_no_refusal(plan, monkeypatch):
    def fail(*_arguments):
        raise internal("broken")

    snapshot = await snapshot_of(nodes=1)
    assert names((await plan(snapshot, service("web", typo=1), server_side=True)).problems) == ["web"]
    monkeypatch.setattr(Front, "send", fail)
    with pytest.raises(PlanError, match="the copy failed"):
        await plan(snapshot, service("web"))


async def test_a_pending_pod_is_not_blamed_on_an_unmounted_volume(plan):
    huge = deployment("web", 1, cpu(500), volumes=[{"name": "unused", "secret": {"secretName": "absent"}}])
    (problem,) = (await plan(await snapshot_of(nodes=1), huge)).problems
    assert "insufficient cpu" in problem.message


async def test_a_viewers_report_says_each_thing_once(plan):
    snapshot = await snapshot_of(definition(), deployment("web", 1), nodes=1)
    snapshot = without(snapshot, NODES, resources.SECRETS, resources.CUSTOMRESOURCEDEFINITIONS)
    changed = deployment("web", 1, serviceAccountName="default"), manifest("example.com/v1", "Widget", "a")
    text = as_text(await plan(snapshot, *changed))
    assert [text.count(word) for word in ("forbidden", "serviceAccount:", "Assumed")] == [2, 0, 0]
    assert text.endswith("Not checked: scheduling, custom resources' schemas, Widget objects.")


async def test_deleting_what_was_not_copied_is_a_problem_unless_the_source_has_none():
    snapshot = await snapshot_of(definition(), nodes=1)
    snapshot.namespaces = ("kube-system",)
    refs = [ObjectRef("Namespace", "", "default"), ObjectRef.of(definition())]
    applied, both = Applied(written=dict.fromkeys(refs, "deleted")), [ref.name for ref in refs]
    assert names(await uncopied.deleted_contents(None, snapshot, applied)) == both
    assert "widgets" in next(uncopied.caveats(snapshot, applied)).text
    async with Cluster() as source:
        await apply(source.client(), definition(), service("web"))
        await source.settle()
        assert names(await uncopied.deleted_contents(source.client(), snapshot, applied)) == ["default"]
        await apply(source.client(), manifest("example.com/v1", "Widget", "a"))
        assert names(await uncopied.deleted_contents(source.client(), snapshot, applied)) == both


async def test_a_new_daemon_set_names_what_refuses_its_pods(plan):
    namespace = manifest("v1", "Namespace", "default")
    namespace["metadata"]["labels"] = {"pod-security.kubernetes.io/enforce": "restricted"}
    (problem,) = (await plan(await snapshot_of(namespace, nodes=1), deployment("logs", kind="DaemonSet"))).problems
    assert "Pod Security" in problem.message
    assert "0 of 0" not in str(problem.details)


async def test_a_service_that_publishes_unready_addresses_keeps_terminating_pods():
    nodes = [NodeSpec(name=zone, labels={"topology.kubernetes.io/zone": zone}) for zone in "ab"]
    peers = service("peers", selector={"app": "db"}, publishNotReadyAddresses=True)
    snapshot = await snapshot_of(deployment("db", 1, kind="StatefulSet", nodeName="a"), peers, nodes=nodes)
    assert names((await make_plan(snapshot, LoseZone("a"), redactor=Redactor())).problems) == ["db"]


@pytest.mark.parametrize("by", ["Pod Security", "policy"])
@pytest.mark.long(but_every=2)
async def test_a_stricter_rule_alone_refuses_the_next_pod_of_an_unchanged_workload(plan, by):
    namespace = manifest("v1", "Namespace", "default")
    namespace["metadata"]["labels"] = {"pod-security.kubernetes.io/enforce": "baseline"}
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "!has(object.spec.hostPID)"}]}
    binding, version = {"policyName": "no", "validationActions": ["Deny"]}, "admissionregistration.k8s.io/v1"
    policy = (
        manifest(version, "ValidatingAdmissionPolicy", "no", spec=spec),
        manifest(version, "ValidatingAdmissionPolicyBinding", "no", spec=binding),
    )
    snapshot = await snapshot_of(deployment("agent", 1, hostPID=True), deployment("web", 1), nodes=1)
    report = await plan(snapshot, *policy if by == "policy" else [namespace])
    problems = [(problem.object.name, problem.message) for problem in report.problems]
    assert problems == [("agent", f"its next pod will be refused ({by})")]


@pytest.mark.parametrize(
    ("kind", "strategy", "replicas"),
    [
        ("StatefulSet", "OnDelete", 1),
        ("StatefulSet", "OnDelete", 2),
        ("StatefulSet", "RollingUpdate", 1),
        ("DaemonSet", "OnDelete", 1),
    ],
)
@pytest.mark.long(but_every=4)
async def test_a_changed_template_that_is_refused_is_one_problem(plan, kind, strategy, replicas):
    namespace = manifest("v1", "Namespace", "default")
    namespace["metadata"]["labels"] = {"pod-security.kubernetes.io/enforce": "baseline"}
    given = {"kind": kind, "spec": {"updateStrategy": {"type": strategy}}}
    snapshot = await snapshot_of(namespace, deployment("agent", 1, **given), nodes=1)
    [problem] = (await plan(snapshot, deployment("agent", replicas, hostPID=True, **given))).problems
    assert "Pod Security" in problem.message


@pytest.mark.long
async def test_a_null_meets_the_answer_that_the_users_kubectl_would_get(plan):
    crd = definition()
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {"size": {"type": "integer"}}
    snapshot, widget = await snapshot_of(crd), manifest("example.com/v1", "Widget", "a", size=None)
    assert "not fully checked. 1 to create" in as_text(await plan(snapshot, widget))
    assert "must be of type integer" in " ".join(as_text(await plan(snapshot, widget, server_side=True)).split())
