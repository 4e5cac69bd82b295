"""The diagnosis with several nodes, after a snapshot's restore, and with a history that has gaps."""

import shlex
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec import structs

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import RESTORED, ChangeList, FieldChange, Gap
from sextant._tools.diagnosis import collector
from sextant._tools.diagnosis.changes import leaves_alone
from sextant._tools.diagnosis.engine import diagnose
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.portcheck import ports_to_check
from sextant._tools.diagnosis.report import format_findings
from sextant._tools.diagnosis.rules import autoscaler
from sextant._tools.diagnosis.wording import kubectl
from tests.support.applications import obj, service, workload
from tests.unit.diagnosis.test_diagnosis_of_causes import WEB, change
from tests.unit.diagnosis.test_diagnosis_of_running_applications import text_of
from tests.unit.diagnosis.test_diagnosis_rules import (
    NOW,
    REFUSED,
    api,
    app,
    crash,
    env,
    node_without_services,
    snapshot,
)

IMAGE = FieldChange("spec.template.spec.containers[web].image", "replace", "web:1", "web:2")


def gap(start_age, end_age, reason=RESTORED):
    return Gap(meta.rfc3339(NOW - start_age), meta.rfc3339(NOW - end_age), reason)


def reader():
    return collector._Reader(Mock(clock=Mock(now=lambda: NOW)), "shop")


def node(name, kind, status):
    return obj(
        "Node", name, metadata={"namespace": ""}, spec={}, status={"conditions": [{"type": kind, "status": status}]}
    )


async def with_history(monkeypatch, state, history):
    monkeypatch.setattr(collector, "list_changes", AsyncMock(return_value=history))
    await (reading := reader()).read_changes()
    return replace(reading.snapshot(), objects=state.objects, logs=state.logs)


@pytest.mark.parametrize(
    ("gaps", "is_blamed"),
    [
        ([gap(60, 20)], False),
        ([gap(25, 20)], True),
        ([gap(60, 20, "the archive could not be written")], True),
        ([gap(60, 20), gap(25, 10)], True),  # the second snapshot has brought the change back
        ([gap(60, 20), gap(15, 10)], False),
    ],
)
async def test_a_change_that_a_restore_has_undone_is_not_blamed(monkeypatch, gaps, is_blamed):
    history = ChangeList([change("update", "Deployment", "web", IMAGE)], gaps)
    state = await with_history(monkeypatch, snapshot(crash("Error: x")), history)
    assert ("rollout undo" in text_of(diagnose(state))) == is_blamed


@pytest.mark.parametrize(
    ("age", "more", "is_known"),
    [
        (300, {}, True),
        (2 * 86400, {}, False),
        (300, {"truncated": True}, False),
        (300, {"gaps": [gap(200, 100, "the archive could not be written")]}, False),
        (50, {"gaps": [gap(200, 100)]}, True),
    ],
)
async def test_only_a_whole_history_shows_that_a_key_was_not_edited(monkeypatch, age, more, is_known):
    edit = change("update", "ConfigMap", "settings", FieldChange("data.COLOUR", "replace", "red", "blue"))
    state = await with_history(monkeypatch, snapshot(), ChangeList([edit], **more))
    assert leaves_alone(state, ObjectRef("ConfigMap", "shop", "settings"), {"MODE"}, NOW - age) == is_known


@pytest.mark.parametrize("operation", ["update", "delete"])
def test_another_groups_service_is_not_taken_for_the_core_one(operation):
    foreign = structs.replace(change(operation, "Service", "db", IMAGE), group="serving.knative.dev")
    state = snapshot(crash("ValueError: no such order", env=env(DB_HOST="db")), app("db"), service("db"))
    assert "bob" not in text_of(diagnose(replace(state, changes=[foreign])))


@pytest.mark.parametrize(("status", "rule"), [("True", "service-selector"), ("False", "service-network")])
def test_one_nodes_self_test_does_not_explain_the_others_failures(status, rule):
    client = crash(REFUSED, env=env(API_HOST="api"), pod={"nodeName": "other"})
    nodes = [node_without_services("a call fails"), node("other", "ServiceNetworkReady", status)]
    findings = diagnose(snapshot(client, service("api", clusterIP="10.96.0.7"), nodes), WEB)
    assert {finding.rule for finding in findings if not finding.caused_by} >= {rule}
    assert any(finding.rule == "service-network" for finding in findings) == (status == "False")


@pytest.mark.parametrize(("status", "count"), [("True", 1), ("False", 1), ("Unknown", 0)])
async def test_a_node_that_has_stopped_reporting_is_not_waited_for(monkeypatch, status, count):
    state = snapshot(api(), node("node", "Ready", status))
    monkeypatch.setattr(collector, "read_log", read_log := AsyncMock(return_value=None))
    await reader().read_logs(state, None)
    assert (read_log.await_count, len(ports_to_check(state))) == (count, count)


def test_a_name_stays_one_word_in_a_command():
    name = "x; touch $(id) 'y'"
    assert shlex.split(kubectl("edit", ObjectRef("Role", name, name))) == [
        "kubectl",
        "-n",
        name,
        "edit",
        f"role/{name}",
    ]


def test_a_logs_control_characters_are_escaped():
    lines = list(format_findings(diagnose(snapshot(crash("Error: a\x1b]0;title\x07\x9b\u202e")))))
    assert r"Error: a^[]0;title\x07\x9b\u202e" in lines[0]
    assert "".join(lines[1:]).isprintable()


@pytest.mark.parametrize("ready", [0, 1])
def test_only_a_target_without_ready_pods_explains_missing_metrics(ready):
    blocked = {"type": "ScalingActive", "status": "False", "reason": "FailedGetPodsMetric"}
    spec = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}
    scaler = obj("HorizontalPodAutoscaler", "web", "autoscaling/v2", spec=spec, status={"conditions": [blocked]})
    [finding] = autoscaler.check(snapshot(scaler, workload() | {"status": {"readyReplicas": ready}}))
    assert finding.depends_on == (() if ready else (WEB,))


async def test_each_source_of_monitoring_fills_its_own_field(monkeypatch):
    for name in ("read_objects", "read_changes"):
        monkeypatch.setattr(collector._Reader, name, AsyncMock())
    readers = ["read_alerts", "read_oom_kills", "read_throttling", "read_spans"]
    for name in readers:
        monkeypatch.setattr(collector, name, AsyncMock(return_value=name))
    state = await collector.collect(Mock(clock=Mock(now=lambda: NOW)), prometheus="metrics", traces="traces")
    assert [state.alerts, state.oom_kills, state.throttled, state.spans] == readers
