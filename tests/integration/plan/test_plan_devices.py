"""The copy allocates devices, and says so where it cannot decide."""

from dataclasses import replace

import pytest

from sextant._shared.kube.client.resources import PODS, RESOURCESLICES
from sextant._systems.kubernetes.controllers.pods import is_ready
from sextant._tools.plan.copy.nodes.karpenter import NODEPOOLS
from tests.support.plan_clouds import NEW, add, node, plan, said, unchecked
from tests.support.plans import deployment, manifest, snapshot_of, without
from tests.unit.scheduler.devices import DRIVER, claim, device_class, request, resource_slice

pytestmark = pytest.mark.ci

API = "resource.k8s.io/v1"
OLD_POD_FIRST = {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}}


def template(name="gpu", **exactly):
    return manifest(API, "ResourceClaimTemplate", name, spec={"spec": claim("", request(**exactly))["spec"]})


def trainer(container=None, template_name="gpu", name="trainer", **options):
    claims = [{"name": "gpu", "resourceClaimTemplateName": template_name}]
    return deployment(name, 1, container, resourceClaims=claims, **options)


async def with_one_gpu(*objects):
    gpu_class = {"apiVersion": API, "kind": "DeviceClass", **device_class()}
    gpu = {"apiVersion": API, "kind": "ResourceSlice", **resource_slice("a")}
    return await snapshot_of(gpu_class, gpu, template(), trainer(), *objects, nodes=[node("a"), node("b")])


async def test_a_rollout_hangs_while_the_old_pod_keeps_the_only_gpu():
    snapshot = await with_one_gpu()
    assert [(pod["spec"]["nodeName"], is_ready(pod)) for pod in snapshot.of(PODS)] == [("a", True)]
    report = await plan(snapshot, trainer(NEW))
    assert said(report.problems) == {
        "trainer": f"cannot be scheduled: request gpu of claim gpu: matching devices of class {DRIVER} are in use"
        " The rollout is stuck, and old pods keep serving. spec.containers[main].image: app:1 -> app:2"
        " Free a device, or add a node; in a rollout, allow maxUnavailable: 1."
    }
    assert not report.not_checked
    report = await plan(snapshot, trainer(NEW, spec=OLD_POD_FIRST))
    assert (report.problems, report.not_checked) == ([], [])


@pytest.mark.long
async def test_a_missing_template_is_a_problem_of_the_change_that_needs_it():
    snapshot = await with_one_gpu(trainer(name="waiting"))
    [problem] = (await plan(snapshot, trainer(template_name="gpo"))).problems
    assert 'ResourceClaim not created yet from template "gpo"' in problem.message
    job = {"spec": {"template": trainer(template_name="gpo", restartPolicy="Never")["spec"]["template"]}}
    nightly = manifest("batch/v1", "CronJob", "nightly", spec={"schedule": "0 0 * * *", "jobTemplate": job})
    [problem] = (await plan(snapshot, nightly)).problems
    assert problem.message == "its next pod cannot start: ResourceClaimTemplate gpo does not exist"
    report = await plan(snapshot, deployment("web"))
    assert (report.problems, report.not_checked) == ([], [])


@pytest.mark.long
async def test_what_the_copy_cannot_decide_is_a_gap_and_no_problem():
    snapshot = await with_one_gpu()
    recreated = trainer(NEW, spec=OLD_POD_FIRST)
    new_class = {"apiVersion": API, "kind": "DeviceClass", **device_class("new", "new.example.com")}
    for source, objects in (
        (without(snapshot, RESOURCESLICES), [trainer(NEW)]),
        (replace(snapshot, namespaces=("default",)), [recreated]),
        (snapshot, [template("part", capacity={"requests": {"memory": "1Gi"}}), trainer(template_name="part")]),
        (
            snapshot,
            [
                new_class,
                deployment("driver", kind="DaemonSet"),
                template("new", class_name="new"),
                trainer(None, "new"),
            ],
        ),
    ):
        report = await plan(source, *objects)
        assert (report.problems, unchecked(report, "devices")) == ([], {"trainer"})
    add(snapshot, NODEPOOLS, {"metadata": {"name": "main"}, "spec": {"template": {"spec": {"requirements": []}}}})
    report = await plan(snapshot, trainer(NEW))
    assert (report.problems, unchecked(report, "node autoscaling")) == ([], {"trainer"})


@pytest.mark.long
async def test_an_extended_resource_that_a_class_provides_is_allocated():
    def asking(**container):
        limits = {f"deviceclass.resource.kubernetes.io/{DRIVER}": "1"}
        return deployment("asking", 1, {"resources": {"limits": limits}, **container})

    snapshot = await with_one_gpu({"apiVersion": API, "kind": "ResourceSlice", **resource_slice("b")}, asking())
    assert [is_ready(pod) for pod in snapshot.of(PODS)] == [True, True]
    assert "are in use" in said((await plan(snapshot, asking(**NEW))).problems)["asking"]
