"""``why`` names the admission rule that refuses an object which the cluster creates in every namespace."""

import pytest

from sextant._shared.kube.apimachinery.admission import DeniedError, admission_rule
from sextant._shared.kube.client.resources import DEPLOYMENTS, NAMESPACES
from sextant._tools.diagnosis import collector, engine
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.apiservers import eventually
from tests.support.applications import obj
from tests.unit.diagnosis.test_diagnosis_rules import STARTED, app, snapshot

SPEC = {"containers": [{"name": "c", "image": "i"}]}
WEB = {
    "metadata": {"name": "web"},
    "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": SPEC}},
}


@pytest.mark.parametrize(
    ("resource", "missing"),
    [
        ("configmaps", ObjectRef("ConfigMap", "shop", "kube-root-ca.crt")),
        ("serviceaccounts", ObjectRef("ServiceAccount", "shop", "default")),
    ],
)
async def test_the_refusal_is_the_cause(resource, missing):
    @admission_rule(resource)
    def owned(review):
        if review.namespace == "shop":
            raise DeniedError("the label team is required")

    async with Cluster(ClusterOptions(scheduler=False, listen=True, admission_rules=[owned])) as cluster:
        client = cluster.client()
        await client.create(NAMESPACES, {"metadata": {"name": "shop"}})
        await client.create(DEPLOYMENTS, WEB, "shop")

        async def is_named():
            first, *_ = [
                *engine.diagnose(await collector.collect(client, "shop"), ObjectRef("Deployment", "shop", "web")),
                None,
            ]
            assert first
            assert first.object == missing
            assert first.cause.endswith('admission rule "owned" denied the request: the label team is required')

        await eventually(is_named)


def test_without_the_controllers_event_the_next_step_shows_the_refusal():
    volumes = [{"name": "api", "projected": {"sources": [{"configMap": {"name": "kube-root-ca.crt"}}]}}]
    web = app(state="waits", pod={"volumes": volumes}, volumeMounts=[{"name": "api", "mountPath": "/api"}])
    failure = obj(
        "Event",
        "mount",
        involvedObject={"kind": "Pod", "namespace": "shop", "name": "web-0"},
        reason="FailedMount",
        message='MountVolume.SetUp failed for volume "api" : configmap "kube-root-ca.crt" not found',
        lastTimestamp=STARTED,
    )
    first, *_ = engine.diagnose(snapshot(web, failure))
    assert first.object == ObjectRef("ConfigMap", "shop", "kube-root-ca.crt")
    assert "kubectl create configmap kube-root-ca.crt -n shop --dry-run=server" in first.next_step
    published = engine.diagnose(snapshot(web, failure, obj("ConfigMap", "kube-root-ca.crt")))
    assert first.object not in [finding.object for finding in published]
