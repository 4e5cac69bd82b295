"""References, pod templates and rollout status, as all tools see them."""

from itertools import permutations

import pytest

from sextant._shared.kube.kinds.workloads.references import ObjectRef
from sextant._shared.kube.kinds.workloads.rollout import is_awaited, is_rolled_out
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.rule import Rule
from sextant._tools.diagnosis.snapshot import Snapshot

TEMPLATE = {"spec": {"containers": []}}


def obj(version, kind, **content):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": "a", "namespace": "shop"}, **content}


def test_equality_of_references_is_transitive():
    groups = ("", "networking.istio.io", "gateway.networking.k8s.io")
    gateways = [ObjectRef("Gateway", "shop", "a", group) for group in groups]
    assert {len(set(order)) for order in permutations(gateways)} == {3}


def test_a_built_in_kind_needs_no_group():
    assert ObjectRef("Job", "shop", "a") == ObjectRef.of(obj("batch/v1", "Job"))
    assert ObjectRef("Job", "shop", "a") != ObjectRef.of(obj("batch.volcano.sh/v1alpha1", "Job"))


def test_a_rule_and_a_question_may_leave_out_a_custom_group():
    widget = obj("example.com/v1", "Widget")
    loose = ObjectRef("Widget", "shop", "a")
    rule = Rule("bent", lambda _: [Finding(loose, "it is bent", "")])
    for target in (loose, ObjectRef.of(widget)):
        (finding,) = diagnose(Snapshot(0, {"Widget.example.com": [widget]}), target, [rule])
        assert finding.object.group == "example.com"


@pytest.mark.parametrize(
    ("strategy", "needed"),
    [
        ({}, 3),
        ({"rollingUpdate": {"partition": 1}}, 2),
        ({"rollingUpdate": {"partition": 5}}, 0),
        ({"type": "OnDelete"}, 0),
    ],
)
def test_a_stateful_set_waits_for_the_pods_above_its_partition(strategy, needed):
    for updated in range(4):
        status = {"replicas": 3, "availableReplicas": 3, "updatedReplicas": updated}
        stateful_set = obj("apps/v1", "StatefulSet", spec={"replicas": 3, "updateStrategy": strategy}, status=status)
        assert is_rolled_out(stateful_set) == (updated >= needed)


def test_a_job_of_another_group_is_not_waited_for():
    jobs = [obj(version, "Job", spec={}) for version in ("batch/v1", "batch.volcano.sh/v1alpha1")]
    assert [(is_awaited(job), is_rolled_out(job)) for job in jobs] == [(True, False), (False, True)]


@pytest.mark.parametrize(
    ("kind", "spec", "expected"),
    [
        ("Deployment", {"template": TEMPLATE}, TEMPLATE),
        ("CronJob", {"jobTemplate": {"spec": {"template": TEMPLATE}}}, TEMPLATE),
        ("Deployment", {"template": {"spec": "containers"}}, None),
        ("Deployment", None, None),
        ("Prometheus", {"containers": []}, None),
    ],
)
def test_pod_templates(kind, spec, expected):
    assert pod_template({"kind": kind, "spec": spec}) is expected


def test_a_pod_is_its_own_template_whatever_else_it_has():
    pod = obj("v1", "Pod", spec={"containers": [], "template": TEMPLATE})
    assert pod_template(pod) is pod
