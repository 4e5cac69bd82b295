"""The copy's shortcuts leave out only what no report reads, and a long rehearsal shows progress."""

import json
import re
from copy import deepcopy
from pathlib import Path

import pytest

from sextant._shared.kube.client.resources import CORE_EVENTS, DEPLOYMENTS, NODES, PODS
from sextant._tools import diagnosis
from sextant._tools.plan import consequences
from sextant._tools.plan.copy import kubelets, shortcuts
from sextant._tools.plan.copy.mirror import SHARED_RESOURCES
from sextant._tools.plan.rehearsal import rehearsal
from tests.support.plan_clouds import NEW, plan, said
from tests.support.plans import apply, deployment, manifest, snapshot_of, without

pytestmark = pytest.mark.ci


async def test_direct_writes_store_what_requests_would():
    snapshot, outcomes = await snapshot_of(deployment("web", 1), nodes=1), []
    for is_direct in (True, False):
        async with rehearsal(snapshot) as copy:
            copy.cluster.mirror.has_status_policy = not is_direct
            await apply(copy.cluster.client(), deployment("web", 1, {"image": "app:2"}))
            await copy.settle()
            (web,), (pod,) = copy.objects(DEPLOYMENTS), copy.objects(PODS)
            del pod["status"]["containerStatuses"][0]["containerID"]
            pod["status"]["containerStatuses"][0].pop("volumeMounts", None)
            managers = [entry for entry in web["metadata"]["managedFields"] if entry["manager"] == "kubectl"]
            outcomes.append((web["status"], web["metadata"]["annotations"], managers, pod["status"]))
    assert outcomes[0] == outcomes[1]


def _from_secret(name, key):
    return {"env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": name, "key": key}}}]}


ORDINARY = [
    deployment("plain", 1, _from_secret("settings", "key") | {"resources": {"requests": {"cpu": "100m"}}}),
    deployment("host", 1, hostNetwork=True, readinessGates=[{"conditionType": "example.com/ready"}]),
    deployment(
        "inits",
        1,
        {"volumeMounts": [{"name": "settings", "mountPath": "/etc/app", "readOnly": True}]},
        volumes=[{"name": "settings", "secret": {"secretName": "settings"}}],
        initContainers=[{"name": "setup", "image": "a"}, {"name": "sidecar", "image": "b", "restartPolicy": "Always"}],
    ),
]
TROUBLED = [
    deployment("no-key", 1, _from_secret("settings", "absent")),
    deployment("init-no-key", 1, initContainers=[{"name": "setup", "image": "a", **_from_secret("absent", "key")}]),
    deployment(
        "no-volume",
        1,
        {"volumeMounts": [{"name": "settings", "mountPath": "/etc/app"}]},
        volumes=[{"name": "settings", "configMap": {"name": "absent"}}],
    ),
    deployment("root", 1, securityContext={"runAsNonRoot": True, "runAsUser": 0}),
    deployment("long-name", 1, hostname="h" * 60, subdomain="web", setHostnameAsFQDN=True),
    deployment("ignored-field", 1, securityContext={"seLinuxOptions": {"level": "s0"}}),
]
_PER_RUN = re.compile(r'"(containerID|podIP|ip|startedAt|finishedAt|lastTransitionTime)": "[^"]*"')
_GENERATED_NAME = re.compile(r"(kube-api-access|root-\w+)-\w{5}")


async def test_a_pod_that_starts_without_a_worker_gets_the_same_status(monkeypatch):
    async def outcome():
        async with rehearsal(snapshot) as copy:
            await apply(copy.cluster.client(), *ORDINARY, *TROUBLED)
            await copy.settle()
            statuses = {}
            for pod in copy.objects(PODS):
                text = _GENERATED_NAME.sub(r"\1", json.dumps(pod["status"], sort_keys=True))
                statuses[pod["metadata"]["labels"]["app"]] = _PER_RUN.sub(r"\1", text)
            with_worker = len(copy.cluster.workers._kubelets._started)
            return statuses, {event["reason"] for event in copy.objects(CORE_EVENTS)}, with_worker

    snapshot = await snapshot_of(manifest("v1", "Secret", "settings", stringData={"key": "value"}), nodes=1)
    statuses, reasons, with_worker = await outcome()
    assert with_worker == len(TROUBLED)
    monkeypatch.setattr(kubelets, "is_ordinary", lambda _pod: False)
    assert await outcome() == (statuses, reasons, len(ORDINARY) + len(TROUBLED))


@pytest.mark.long
async def test_shared_objects_stay_equal_to_the_stored_ones():
    async with rehearsal(await snapshot_of(deployment("web", 3), nodes=2)) as copy:
        client, versions = copy.cluster.client(), []
        copy.subscribe(lambda _old, new: versions.append((new, deepcopy(new))))
        await apply(client, deployment("web", 3, {"image": "app:2"}))
        await copy.cluster.lose_node("node-1")
        await copy.settle()
        for resource in SHARED_RESOURCES:
            for obj in copy.objects(resource):
                assert obj == await client.get(resource, obj["metadata"]["name"], "default")
    assert versions
    assert all(shared == as_written for shared, as_written in versions)


@pytest.mark.parametrize("is_copied", [True, False])
@pytest.mark.long(but_every=2)
async def test_a_policy_still_judges_a_status(is_copied):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods/status"]}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
    binding, version = {"policyName": "no", "validationActions": ["Deny"]}, "admissionregistration.k8s.io/v1"
    policy = (
        manifest(version, "ValidatingAdmissionPolicy", "no", spec=spec),
        manifest(version, "ValidatingAdmissionPolicyBinding", "no", spec=binding),
    )
    async with rehearsal(await snapshot_of(*policy if is_copied else ())) as copy:
        await apply(copy.cluster.client(), *() if is_copied else policy, deployment("web", 1))
        await copy.settle()
        assert [pod["status"]["phase"] for pod in copy.objects(PODS)] == ["Pending"]


def test_no_rule_names_a_routine_event():
    files = [file for package in (diagnosis, consequences) for file in Path(package.__path__[0]).rglob("*.py")]
    text = "".join(file.read_text() for file in files)
    assert not [reason for reason in shortcuts._ROUTINE_REASONS if f'"{reason}"' in text]


@pytest.mark.long
async def test_a_long_rehearsal_shows_progress():
    shown = []
    async with rehearsal(await snapshot_of(), progress=shown.append) as copy:
        await apply(copy.cluster.client(), deployment("web", 90))  # each pod is created, bound and started
        await copy.settle()
    assert "Rehearsing: 250 updates so far" in shown


@pytest.mark.long
async def test_the_kubelets_of_an_assumed_node_report_what_one_would(monkeypatch):
    snapshot = without(await snapshot_of(deployment("web", 5)), NODES)
    change = deployment("web", 5, NEW), deployment("new", 1, {"envFrom": [{"secretRef": {"name": "absent"}}]})
    alone = await plan(snapshot, *change)
    monkeypatch.setattr(kubelets, "_PODS_PER_KUBELET", 2)
    shared = await plan(snapshot, *change)
    assert shared.restarts == alone.restarts != []
    assert said(shared.problems).keys() == said(alone.problems).keys() == {"new"}
    async with rehearsal(snapshot) as copy:
        await apply(copy.cluster.client(), change[0])
        await copy.settle()
        subnets = {pod["status"]["podIP"].rpartition(".")[0] for pod in copy.objects(PODS)}
    assert len(subnets) == 3
