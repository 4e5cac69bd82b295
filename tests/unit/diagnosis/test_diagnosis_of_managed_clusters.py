"""The diagnosis beside cloud controllers, node autoscalers, OpenShift, Cilium and Argo CD, with their own messages."""

from dataclasses import replace

import pytest

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.engine import diagnose, notes
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import Unreadable
from tests.support.applications import ingress, obj, service
from tests.unit.diagnosis.test_diagnosis_rules import NOW, REFUSED, api, app, env, named, snapshot


def ago(seconds):
    return meta.rfc3339(NOW - seconds)


def event(kind, name, reason, message, age=5, level="Normal"):
    about = {"kind": kind, "name": name, "namespace": "" if kind == "Node" else "shop"}
    return obj(
        "Event", reason, involvedObject=about, reason=reason, message=message, lastTimestamp=ago(age), type=level
    )


def with_custom(custom, *parts):
    state, kind = snapshot(custom, *parts), custom["kind"]
    objects = dict(state.objects)
    objects[f"{kind}.{custom['apiVersion'].partition('/')[0]}"] = objects.pop(kind)
    return replace(state, objects=objects)


def deleted_balancer(age):
    finalizers = ["service.kubernetes.io/load-balancer-cleanup"]
    return named(service(), "web", finalizers=finalizers, deletionTimestamp=ago(age))


def node(created=600, **metadata):
    ready = {"type": "Ready", "status": "False", "lastTransitionTime": ago(8)}
    metadata |= {"namespace": "", "creationTimestamp": ago(created)}
    return obj("Node", "node", metadata=metadata, spec={}, status={"conditions": [ready]})


def application(metadata=None, **status):
    return obj("Application", "shop", "argoproj.io/v1alpha1", metadata=metadata or {}, status=status)


def test_a_cleanup_at_work_is_a_note():
    retired = node(finalizers=["karpenter.sh/termination"], deletionTimestamp=ago(200))
    draining = event("Node", "node", "FailedDraining", "Failed to drain node, 3 pods are waiting", level="Warning")
    cascading = application({"finalizers": ["resources-finalizer.argocd.argoproj.io"], "deletionTimestamp": ago(17)})
    for state in (snapshot(deleted_balancer(17)), snapshot(retired, draining), with_custom(cascading)):
        assert diagnose(state) == []
        assert any("is being deleted" in note.cause for note in notes(state))


def test_only_a_finalizer_that_nobody_attends_to_is_offered_for_removal():
    failure = event("Service", "web", "SyncLoadBalancerFailed", "resource is in use", level="Warning")
    [failing] = diagnose(snapshot(deleted_balancer(900), failure))
    assert "resource is in use" in failing.cause
    assert "patch" not in failing.next_step
    [abandoned] = diagnose(snapshot(deleted_balancer(900)))
    assert "leaves behind" in abandoned.next_step
    assert "patch" in abandoned.next_step


def route(backend="api", target=None, admitted="True", **spec):
    spec |= {"to": {"kind": "Service", "name": backend}, **({"port": {"targetPort": target}} if target else {})}
    conditions = [{"type": "Admitted", "status": admitted, "reason": "HostAlreadyClaimed"}]
    status = {"ingress": [{"host": "shop.apps.example.com", "conditions": conditions}]}
    return obj("Route", "shop", "route.openshift.io/v1", spec=spec, status=status)


@pytest.mark.parametrize(
    ("routed", "cause"),
    [
        (route(), ""),
        (route(target=8080), ""),
        (route(target="http"), ""),
        (route(alternateBackends=[{"name": "old", "weight": 0}]), ""),
        (route(alternateBackends=[{"name": "old"}]), "Service old does not exist"),
        (route("apj"), "Service apj does not exist"),
        (route(target=80), "has no target port 80"),
        (route(target="web"), "has no port web"),
        (route(admitted="False"), "HostAlreadyClaimed"),
    ],
)
def test_an_openshift_route_leads_to_its_services(routed, cause):
    state = with_custom(routed, api(ports=[{"name": "http", "port": 80, "targetPort": 8080}]))
    for target in (None, "https://shop.apps.example.com/cart"):
        assert [cause in one.cause for one in diagnose(state, target)] == [True] * bool(cause)


ANONYMOUS = "failed to authorize: failed to fetch anonymous token: "


@pytest.mark.parametrize(
    ("message", "cause"),
    [
        (
            f"[rpc error: code = NotFound desc = failed to pull: not found, {ANONYMOUS}401 Unauthorized]",
            "does not exist",
        ),
        (f'{ANONYMOUS}Get "https://r.example/token": dial tcp 192.0.2.1:443: i/o timeout', "cannot reach"),
        (f"{ANONYMOUS}GET https://r.example/token?scope=repository%3Acertificate-api: 401", "denies access"),
        ("repository certificate-api: manifest unknown", "does not exist"),
        ("repository certificate-api not found: does not exist or no pull access, access denied", "denies access"),
        (f"{ANONYMOUS}x509: certificate signed by unknown authority", "TLS"),
    ],
)
def test_a_failed_pull_is_named_by_its_cause(message, cause):
    pulling = app(state="denied", image="r.example/certificate-api:1")
    state = snapshot(pulling, event("Pod", "web-0", "Failed", f"Failed to pull image: {message}"))
    assert cause in diagnose(state)[0].cause


def pending(age, scheduler=""):
    pod = {"nodeName": "", "schedulerName": scheduler or "default-scheduler"}
    parts = app(pod=pod, metadata={"creationTimestamp": ago(age)})
    refusal = {"type": "PodScheduled", "status": "False", "message": "0/2 nodes are available: 2 Too many pods."}
    parts[1]["status"] = {"phase": "Pending", "conditions": [] if scheduler else [refusal]}
    return parts


TRIGGERED = event("Pod", "web-0", "TriggeredScaleUp", "pod triggered scale-up: [{pool 2->3 (max: 7)}]", 30)


@pytest.mark.parametrize(
    "parts",
    [
        [pending(200), TRIGGERED, node(created=8)],
        [pending(40), event("Pod", "web-0", "Nominated", "Pod should schedule on: nodeclaim/default-x")],
        [pending(40, "fargate-scheduler")],
    ],
)
def test_a_pod_whose_node_is_on_its_way_is_a_note(parts):
    state = snapshot(*parts)
    assert diagnose(state) == diagnose(state, ObjectRef("Deployment", "shop", "web", "apps")) == []
    assert any("waits for a new node" in note.cause for note in notes(state))


@pytest.mark.parametrize(
    ("scheduler", "reason", "message"),
    [
        ("", "FailedScaleUp", "Node scale up in zones a associated with this pod failed: GCE quota exceeded."),
        ("", "NotTriggerScaleUp", "pod didn't trigger scale-up: 1 max node group size reached"),
        ("", "FailedScheduling", "Failed to schedule pod, all available instance types exceed limits"),
        ("fargate-scheduler", "FailedScheduling", "Pod not supported on Fargate: invalid SecurityContext fields"),
    ],
)
def test_a_node_that_does_not_come_is_explained(scheduler, reason, message):
    [finding] = diagnose(snapshot(pending(40, scheduler), TRIGGERED, event("Pod", "web-0", reason, message)))
    assert message in finding.cause


def test_the_patience_with_new_nodes_ends():
    assert [one.rule for one in diagnose(snapshot(pending(1200), TRIGGERED))] == ["scheduling"]
    assert "Fargate profile" in diagnose(snapshot(pending(1200, "fargate-scheduler")))[0].next_step
    assert [one.rule for one in diagnose(snapshot(node(created=200)))] == ["node-health"]


def isolation(direction, **rules):
    spec = {"podSelector": {}, "policyTypes": [direction], **rules}
    return obj("NetworkPolicy", "deny", "networking.k8s.io/v1", spec=spec)


@pytest.mark.parametrize(
    ("selected", "direction", "log", "is_blamed"),
    [
        ("api", "ingress", [], False),
        ("db", "ingress", [], True),
        ("api", "egress", [], True),
        ("api", "ingress", [REFUSED], True),
    ],
)
def test_a_policy_of_the_network_plugin_may_allow_a_connection(selected, direction, log, is_blamed):
    spec = {"endpointSelector": {"matchLabels": {"k8s:app": selected}}, direction: [{}]}
    cilium = obj("CiliumNetworkPolicy", "allow", "cilium.io/v2", spec=spec)
    found = diagnose(with_custom(cilium, app(env=env(URL="http://api"), log=log), api(), isolation("Ingress")))
    assert [one.rule for one in found] == ["network-policy"] * is_blamed
    assert any("unless ciliumnetworkpolicy" in one.cause for one in found) == bool(log)


def test_unread_policies_of_the_network_plugin_may_allow_it_too():
    state = snapshot(app(env=env(URL="http://api")), api(), isolation("Ingress"))
    assert diagnose(replace(state, unreadable=[Unreadable("CiliumNetworkPolicy.cilium.io", "", "forbidden")])) == []


@pytest.mark.parametrize(("port", "is_blocked"), [(53, True), (5353, False), ("dns", False)])
def test_dns_must_be_allowed_on_the_port_of_its_pods(port, is_blocked):
    dns = service(ports=[{"port": 53, "targetPort": "dns", "protocol": "UDP"}], clusterIP="172.30.0.10")
    line = "dial tcp: lookup example.com on 172.30.0.10:53: read udp 10.88.0.5:41234->172.30.0.10:53: i/o timeout"
    policy = isolation("Egress", egress=[{"ports": [{"port": port, "protocol": "UDP"}]}])
    state = snapshot(app(log=[line]), named(dns, "dns-default", namespace="openshift-dns"), policy)
    steps = [one.next_step for one in diagnose(state) if one.rule == "network-policy"]
    assert steps == ["Allow egress to the cluster's DNS on port 5353, UDP and TCP."] * is_blocked


FAILED_SYNC = {"phase": "Failed", "message": "one or more objects failed to apply"}


@pytest.mark.parametrize(
    ("status", "cause"),
    [
        ({"health": {"status": "Degraded"}, "operationState": FAILED_SYNC}, "objects failed to apply"),
        ({"health": {"status": "Degraded"}}, "Degraded"),
        ({"conditions": [{"type": "ComparisonError", "message": "app path does not exist"}]}, "app path"),
        ({"health": {"status": "Healthy"}, "sync": {"status": "Synced"}, "operationState": FAILED_SYNC}, ""),
        ({"health": {"status": "Progressing"}, "conditions": [{"type": "OrphanedResourceWarning"}]}, ""),
    ],
)
def test_an_argo_cd_application_reports_its_state(status, cause):
    assert [cause in one.cause for one in diagnose(with_custom(application(**status)))] == [True] * bool(cause)


@pytest.mark.parametrize(
    ("image", "path", "variables", "advised"),
    [
        ("postgres:17", "/var/lib/postgresql", {}, "/var/lib/postgresql/data"),
        ("postgres:9.6-alpine", "/var/lib/postgresql/", {}, "/var/lib/postgresql/data"),
        ("postgres:18", "/var/lib/postgresql/data", {}, "/var/lib/postgresql"),
        ("postgres:17", "/var/lib/postgresql/data", {}, ""),
        ("postgres:17", "/var/lib/postgresql", {"PGDATA": "/var/lib/postgresql/own"}, ""),
        ("postgres:18", "/var/lib/postgresql", {}, ""),
        ("postgres", "/var/lib/postgresql", {}, ""),
    ],
)
def test_a_claim_that_misses_the_data_of_postgres_is_noted(image, path, variables, advised):
    pod = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "db"}}]}
    mounts = [{"name": "data", "mountPath": path}]
    state = snapshot(app(image=image, command=None, pod=pod, volumeMounts=mounts, env=env(**variables)))
    assert [note.cause.split()[-1] for note in notes(state)] == advised.split()


def test_an_ingress_controller_needs_no_class():
    state = snapshot(app(), service(), ingress(), event("Ingress", meta.name(ingress()), "Sync", "Scheduled for sync"))
    assert diagnose(replace(state, objects={**state.objects, "IngressClass": ()})) == []


@pytest.mark.parametrize("component", ["etcd", "kube-scheduler", "kube-controller-manager"])
def test_a_managed_control_plane_has_no_pods_to_scrape(component):
    scraped = named(service(selector={"component": component}, clusterIP="None"), "metrics", namespace="kube-system")
    assert diagnose(snapshot(scraped)) == []
    assert "control plane" in notes(snapshot(scraped))[0].cause


@pytest.mark.parametrize(
    ("observed", "conditions", "edited", "cause"),
    [
        (1, {}, 60, "its operator has handled generation 1, but not the current 2"),
        (2, {"Ready": 1, "Synced": 2}, 60, "its condition Ready is about generation 1, not the current 2"),
        (2, {"Ready": 2, "Synced": 1}, 60, "its condition Synced is about generation 1, not the current 2"),
        (1, {"Ready": 1}, 5, ""),
        (2, {"Ready": 2}, 60, ""),
        ("5d8f", {"Ready": None}, 60, ""),
    ],
)
def test_a_status_about_an_earlier_generation_is_named(observed, conditions, edited, cause):
    entries = [{"type": kind, "status": "True", "observedGeneration": seen} for kind, seen in conditions.items()]
    metadata = {"generation": 2, "managedFields": [{"manager": "helm", "time": ago(edited)}]}
    status = {"observedGeneration": observed, "conditions": entries}
    thing = obj("Thing", "a", "example.com/v1", metadata=metadata, status=status)
    assert [one.cause for one in diagnose(with_custom(thing), ObjectRef("Thing", "shop", "a"))] == [cause] * bool(cause)


STALE = "its operator has handled generation 1, but not the current 2"
UNRESOLVED = "2 s ago, and no later event tells of a success: too big"


@pytest.mark.parametrize(
    ("status", "level", "age", "cause"),
    [
        ({"status": {"observedGeneration": 1}}, "Warning", 5, f"{STALE}; 5 s ago it reported: no such bucket"),
        ({"status": {"observedGeneration": 1}}, "Warning", 100, STALE),
        ({"status": {"observedGeneration": 1}}, "Normal", 5, STALE),
        ({"status": {"observedGeneration": 2}}, "Warning", 5, ""),
        ({}, "Error", 5, "it has no status, and its operator reported 5 s ago: no such bucket"),
        ({}, "Normal", 5, ""),
    ],
)
def test_any_controllers_error_since_the_last_edit_is_named(status, level, age, cause):
    metadata = {"generation": 2, "managedFields": [{"manager": "helm", "time": ago(60)}]}
    thing = obj("Thing", "a", "example.com/v1", metadata=metadata, **status)
    failure = event("Thing", "a", "SyncFailed", "no such bucket", age, level)
    failure["involvedObject"]["apiVersion"] = "example.com/v1"
    found = diagnose(with_custom(thing, failure), ObjectRef("Thing", "shop", "a"))
    assert [one.cause for one in found] == [cause] * bool(cause)


@pytest.mark.parametrize(
    ("status", "reason", "age", "cause"),
    [
        ({"status": {"size": 1}}, "TerminalError", 2, f"its operator gave up on it {UNRESOLVED}"),
        ({"status": {"size": 1}}, "ReconcileFailed", 2, f"a reconcile failed {UNRESOLVED}"),
        ({}, "TerminalError", 2, f"its operator gave up on it {UNRESOLVED}"),
        ({"status": {"size": 1}}, "TerminalError", 100, ""),
        ({"status": {"observedGeneration": 2}}, "ReconcileFailed", 2, ""),
    ],
)
def test_a_failure_that_only_an_event_shows_is_named_at_once(status, reason, age, cause):
    metadata = {"generation": 2, "managedFields": [{"manager": "helm", "time": ago(5)}]}
    thing = obj("Thing", "a", "example.com/v1", metadata=metadata, **status)
    failure = event("Thing", "a", reason, "too big", age, "Warning")
    failure["involvedObject"]["apiVersion"] = "example.com/v1"
    found = diagnose(with_custom(thing, failure), ObjectRef("Thing", "shop", "a"))
    assert [one.cause for one in found] == [cause] * bool(cause)


@pytest.mark.parametrize(("version", "count"), [("9", 1), ("11", 0)])
def test_of_a_failure_and_a_recovery_in_one_second_the_later_write_counts(version, count):
    thing = obj("Thing", "a", "example.com/v1", metadata={"managedFields": [{"manager": "helm", "time": ago(5)}]})
    failure = event("Thing", "a", "ReconcileFailed", "too big", 2, "Warning")
    recovery = event("Thing", "a", "Recovered", "it works", 2, "Normal")
    for one, written in ((failure, "10"), (recovery, version)):
        one["involvedObject"]["apiVersion"] = "example.com/v1"
        one["metadata"]["resourceVersion"] = written
    for events in ((failure, recovery), (recovery, failure)):
        assert len(diagnose(with_custom(thing, *events), ObjectRef("Thing", "shop", "a"))) == count


def test_a_failing_condition_does_not_hide_that_the_generation_is_new():
    ready = {"type": "Ready", "status": "False", "message": "no such bucket", "lastTransitionTime": ago(600)}
    status = {"observedGeneration": 1, "conditions": [ready]}
    thing = obj("Thing", "a", "example.com/v1", metadata={"generation": 2}, status=status)
    [found] = diagnose(with_custom(thing), ObjectRef("Thing", "shop", "a"))
    assert found.cause == "the Thing is not ready: no such bucket"
    assert found.evidence[-1].text == "observedGeneration is 1, and the current generation 2"
