"""The rehearsal of a cluster upgrade."""

import base64
import gzip
import json

import pytest
import yaml

from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import NODES, SECRETS
from sextant._shared.kube.kinds.versions.release import NEWEST
from sextant._tools.plan.changes.upgrade.apis import RemovedApis
from sextant._tools.plan.changes.upgrade.change import Upgrade
from sextant._tools.plan.changes.upgrade.removals import KNOWN_UP_TO, removed_in
from sextant._tools.plan.model import Applied, PlanError, Snapshot
from sextant._tools.plan.redaction import Redactor
from tests.support.plan_clouds import (
    ZONE,
    add,
    budget,
    claiming,
    cpu,
    disk,
    node,
    one_per_host,
    plan,
    said,
    unchecked,
)
from tests.support.plans import deployment, manifest, service, snapshot_of, without

BETA = "flowcontrol.apiserver.k8s.io/v1beta3"
SCHEMAS = resources.ResourceType("flowcontrol.apiserver.k8s.io", "v1", "flowschemas", "FlowSchema", namespaced=False)


def written(name, manager, operation):
    return {
        "metadata": {"name": name, "managedFields": [{"manager": manager, "operation": operation, "apiVersion": BETA}]}
    }


def release(name, api_version, kind="FlowSchema", version=1, status="deployed"):
    content = {"info": {}, "manifest": "---\n# empty\n---\n" + yaml.safe_dump(manifest(api_version, kind, "a"))}
    data = base64.b64encode(base64.b64encode(gzip.compress(json.dumps(content).encode()))).decode()
    labels = {"owner": "helm", "name": name, "version": str(version), "status": status}
    return Redactor().secret({"metadata": {"name": f"{name}.v{version}", "labels": labels}, "data": {"release": data}})


def check(snapshot, target):
    applied = Applied()
    RemovedApis(snapshot, 31, target, applied).check()
    return applied


def test_the_removals_are_known_for_every_supported_version():
    assert f"1.{KNOWN_UP_TO}" == NEWEST


def test_the_alpha_kinds_of_gang_scheduling_are_known_as_removed():
    assert [removed_in("scheduling.k8s.io/v1alpha2", kind) for kind in ("PodGroup", "Workload")] == [37, 37]


def test_the_writers_of_a_removed_api_are_named():
    snapshot = Snapshot("", {}, 0)
    last = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps({"apiVersion": BETA})}
    add(snapshot, SCHEMAS, {"metadata": {"name": "kubectl", "annotations": last}}, written("flux", "flux", "Apply"))
    add(snapshot, SCHEMAS, written("operator", "operator", "Update"))
    add(snapshot, SCHEMAS, written("built-in", "api-priority-and-fairness-config-consumer-v1", "Apply"))
    found = check(snapshot, 32)
    assert (said(found.problems).keys(), said(found.notes).keys()) == ({"kubectl", "flux"}, {"operator"})
    assert said(found.problems)["flux"].endswith("which 1.32 removes; use flowcontrol.apiserver.k8s.io/v1")
    assert check(snapshot, 31) == Applied()


def test_helm_releases_are_looked_into():
    snapshot = Snapshot("", {}, 0)
    add(snapshot, SECRETS, release("old", BETA), release("old", SCHEMAS.api_version, version=2, status="failed"))
    add(snapshot, SECRETS, release("fixed", BETA, version=9), release("fixed", SCHEMAS.api_version, version=10))
    add(snapshot, SECRETS, release("stale", "batch/v1beta1", "CronJob"), release("gone", BETA, status="uninstalled"))
    add(snapshot, SECRETS, release("damaged", BETA) | {"data": {"release": "AAAA"}})
    found = check(snapshot, 37)
    assert (said(found.problems).keys(), said(found.notes).keys()) == ({"old"}, {"stale"})
    assert unchecked(found, "Helm releases") == {"damaged"}
    assert [one.what for one in check(without(snapshot, SECRETS), 37).not_checked] == ["Helm releases"]


@pytest.mark.parametrize("text", ["latest", "37", "2.0", "1.37 "])
async def test_what_is_no_version_is_refused(text):
    with pytest.raises(PlanError, match="needs a Kubernetes version"):
        await Upgrade(text).prepare()


@pytest.mark.long
async def test_all_nodes_are_replaced_and_only_a_single_pod_is_down():
    web = deployment("web", 3, cpu(3), affinity=one_per_host("web")), budget("web", maxUnavailable=1), service("web")
    database = *disk("db", "b"), deployment("db", 1, volumes=claiming("db"))
    static = manifest("v1", "Pod", "proxy-a", spec=deployment("proxy", nodeName="a")["spec"]["template"]["spec"])
    static["metadata"] |= {"annotations": {"kubernetes.io/config.mirror": "x"}, "labels": {"app": "proxy"}}
    daemons = deployment("daemon", 1, cpu(1), "DaemonSet"), static, service("proxy")
    nodes = [node("a"), node("b", "b"), node("c", labels={"node-role.kubernetes.io/control-plane": ""})]
    snapshot = await snapshot_of(*web, *database, *daemons, nodes=nodes)
    report = await plan(snapshot, change=Upgrade(NEWEST))
    assert (report.problems, report.notes, report.not_checked, report.requests.cpu_millis) == ([], [], [], 0)
    assert {one.object.name: one.fewest_ready for one in report.restarts} == {"db": 0, "web": 2, "daemon": 3}
    assert sorted(write.action for write in report.changes) == ["changed", "created", "created", "deleted", "deleted"]
    with pytest.raises(PlanError, match="older than the cluster"):
        await plan(snapshot, change=Upgrade("1.31"))
    report = await plan(without(snapshot, NODES), change=Upgrade("1.99"))
    assert {"removed APIs", "the replacement of nodes"} <= {one.what for one in report.not_checked}


@pytest.mark.long
async def test_every_blocked_drain_is_named():
    bare = manifest("v1", "Pod", "bare", spec=deployment("bare", nodeName="a")["spec"]["template"]["spec"])
    tight = deployment("tight", 1, kind="StatefulSet", nodeSelector={ZONE: "a"}), budget("tight", minAvailable=1)
    pinned = deployment("pinned", 1, nodeSelector={"kubernetes.io/hostname": "b"})
    snapshot = await snapshot_of(bare, *tight, pinned, nodes=[node("a"), node("b", "b")])
    assert said((await plan(snapshot, change=Upgrade(NEWEST))).problems).keys() == {"bare", "tight-0", "pinned"}
