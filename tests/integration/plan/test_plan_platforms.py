"""The copy has the disks, the address families and the admission of its platform."""

import pytest

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import PODS
from sextant._tools.plan.copy.openshift import CONSTRAINTS
from tests.support.plan_clouds import (
    NEW,
    add,
    claiming,
    disk,
    node,
    plan,
    said,
    unchecked,
)
from tests.support.plans import deployment, manifest, service, snapshot_of, without

pytestmark = pytest.mark.long


async def test_a_disk_serves_one_node_at_a_time():
    def user(name, container=None, group=None, strategy="RollingUpdate"):
        selector, spec = {"group": group} if group else {}, {"strategy": {"type": strategy}}
        return deployment(name, 1, container, spec=spec, volumes=claiming(name), nodeSelector=selector)

    def users(group):
        return user("moved", group=group), user("recreated", group=group, strategy="Recreate"), user("nfs", group=group)

    driver = manifest("storage.k8s.io/v1", "CSIDriver", "nfs", spec={"attachRequired": False})
    disks = *disk("moved"), *disk("recreated"), *disk("free"), *disk("stays"), *disk("nfs", driver="nfs")
    nodes = [node(name, labels={"group": name}) for name in ("old", "new")]
    snapshot = await snapshot_of(driver, *disks, *users("old"), user("free"), user("stays", group="old"), nodes=nodes)
    report = await plan(snapshot, *users("new"), user("free", NEW), user("stays", NEW, "old"))
    assert (said(report.problems).keys(), said(report.notes).keys()) == ({"moved"}, {"free"})
    assert "Multi-Attach" in said(report.problems)["moved"]
    report = await plan(without(snapshot, resources.CSIDRIVERS), user("moved", group="new"))
    assert unchecked(report, "attaching a disk") == {"moved"}


async def test_a_new_service_gets_the_families_of_the_source():
    snapshot = await snapshot_of(nodes=1)
    snapshot.objects[resources.SERVICECIDRS] = []
    cidrs = ["10.96.0.0/16", "fd00::/108"]
    add(snapshot, resources.SERVICECIDRS, {"metadata": {"name": "kubernetes"}, "spec": {"cidrs": cidrs}})
    assert not (await plan(snapshot, service("both", ipFamilyPolicy="RequireDualStack"))).problems
    del cidrs[0], snapshot.objects[resources.SERVICES]
    with pytest.raises(StatusError, match="not configured on this cluster"):
        await plan(snapshot, service("old", ipFamilies=["IPv4"]))


def in_shop(*objects):
    return [obj | {"metadata": obj["metadata"] | {"namespace": "shop"}} for obj in objects]


async def restricted_shop(*objects):
    snapshot = await snapshot_of(manifest("v1", "Namespace", "shop"), *in_shop(*objects), nodes=1)
    (shop,) = (one["metadata"] for one in snapshot.of(resources.NAMESPACES) if meta.name(one) == "shop")
    shop["labels"]["pod-security.kubernetes.io/enforce"] = "restricted"
    shop["annotations"] = {"openshift.io/sa.scc.uid-range": "1000650000/10000"}
    return snapshot


async def test_a_new_pod_gets_the_security_context_of_its_predecessor():
    snapshot = await restricted_shop(deployment("web", 1))
    spec = snapshot.of(PODS)[0]["spec"]
    spec["securityContext"] = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    spec["containers"][0]["securityContext"] = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    report = await plan(snapshot, *in_shop(deployment("web", 1, NEW), deployment("new", 1)))
    assert said(report.problems).keys() == {"new"}


async def test_openshift_restricts_pods_and_issues_serving_certificates():
    rbac = "rbac.authorization.k8s.io"
    rule = {"apiGroups": [CONSTRAINTS.group], "resources": [CONSTRAINTS.plural], "verbs": ["use"]}
    binding = {"roleRef": {"apiGroup": rbac, "kind": "Role", "name": "scc"}}
    snapshot = await restricted_shop(
        manifest("v1", "ServiceAccount", "trusted"),
        manifest(f"{rbac}/v1", "Role", "scc", rules=[rule | {"resourceNames": ["nonroot-v2"]}]),
        manifest(
            f"{rbac}/v1", "RoleBinding", "scc", **binding, subjects=[{"kind": "ServiceAccount", "name": "trusted"}]
        ),
    )
    add(snapshot, CONSTRAINTS, {"metadata": {"name": "restricted-v2"}})
    served = service("tls")
    served["metadata"]["annotations"] = {"service.beta.openshift.io/serving-cert-secret-name": "tls"}
    mount = {"volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}
    objects = in_shop(
        deployment("fixed-id", 1, securityContext={"runAsUser": 1001}),
        deployment("in-range", 1, securityContext={"runAsUser": 1000650001}),
        deployment("trusted", 1, securityContext={"runAsUser": 1001}, serviceAccountName="trusted"),
        deployment("tls", 1, mount, volumes=[{"name": "tls", "secret": {"secretName": "tls"}}]),
        served,
    )
    report = await plan(snapshot, *objects)
    assert said(report.problems).keys() == {"fixed-id"}
    assert "runAsUser 1001" in said(report.problems)["fixed-id"]
    assert unchecked(report, "security context constraints") == {"trusted"}
    report = await plan(without(snapshot, resources.ROLEBINDINGS), objects[0])
    assert (report.problems, unchecked(report, "security context constraints")) == ([], {"fixed-id"})
