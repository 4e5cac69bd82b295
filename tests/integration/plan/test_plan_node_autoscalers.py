"""Node autoscalers add nodes to the copy, and the scheduler decides."""

import random

import pytest
import yaml

from sextant._shared.kube.client.resources import CONFIGMAPS, NODES, PODS
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._tools.plan.changes.nodes import Drain, LoseZone
from sextant._tools.plan.copy.nodes.cluster_autoscaler import group_sizes, node_groups
from sextant._tools.plan.copy.nodes.karpenter import NODEPOOLS, POOL_LABEL, NodePool
from sextant._tools.plan.copy.nodes.templates import NodeTemplate
from sextant._tools.plan.model import Snapshot
from tests.support.plan_clouds import (
    NEW,
    ZONE,
    add,
    claiming,
    cpu,
    disk,
    node,
    one_per_host,
    plan,
    said,
    unchecked,
)
from tests.support.plans import deployment, snapshot_of, without

CPUS, TYPE = "karpenter.k8s.aws/instance-cpu", "node.kubernetes.io/instance-type"
MAIN = {POOL_LABEL: "main", CPUS: "4", TYPE: "m5.xlarge"}


def pool(name, *requirements, limit=1000, **spec):
    given = requirements or [(CPUS, "In", "4", "8", "16")]
    spec["requirements"] = [{"key": key, "operator": operator, "values": values} for key, operator, *values in given]
    return {"metadata": {"name": name}, "spec": {"limits": {"cpu": limit}, "template": {"spec": spec}}}


async def with_karpenter(*objects, pools=()):
    snapshot = await snapshot_of(*objects, nodes=[node(zone, zone, MAIN) for zone in "ab"])
    add(snapshot, NODEPOOLS, *pools or [pool("main")])
    return snapshot


def status(sizes):
    groups = [
        {"name": name, "health": {"cloudProviderTarget": now, "maxSize": most}} for name, (now, most) in sizes.items()
    ]
    data = {"status": yaml.safe_dump({"autoscalerStatus": "Running", "nodeGroups": groups}, sort_keys=False)}
    return {"metadata": {"name": "cluster-autoscaler-status", "namespace": "kube-system"}, "data": data}


@pytest.mark.long
async def test_karpenter_adds_what_its_pools_allow():
    taint = {"key": "batch", "effect": "NoSchedule"}
    daemon = deployment("daemon", 1, {"resources": {"limits": {"cpu": "1"}}}, "DaemonSet")
    pools = [pool("main"), pool("batch", taints=[taint])]
    snapshot = await with_karpenter(daemon, deployment("apart", affinity=one_per_host("apart")), pools=pools)
    report = await plan(
        snapshot,
        deployment("apart", 2, NEW, affinity=one_per_host("apart")),
        deployment("larger", 1, cpu(6)),
        deployment("from-zero", 1, nodeSelector={POOL_LABEL: "batch"}, tolerations=[taint]),
        deployment("intolerant", 1, nodeSelector={POOL_LABEL: "batch"}),
        deployment("beside-daemon", 1, cpu(15)),
        deployment("typo", 1, nodeSelector={"team": "x"}),
        deployment("gpu", 1, {"resources": {"limits": {"nvidia.com/gpu": "1"}}}),
    )
    assert said(report.problems).keys() == {"intolerant", "beside-daemon", "typo"}
    assert "main adds no node: insufficient cpu" in said(report.problems)["beside-daemon"]
    assert said(report.notes)["batch"] == "adds 1 node for pending pods"
    assert unchecked(report, "node autoscaling") == {"gpu"}


@pytest.mark.long
async def test_the_limits_of_pools_count():
    snapshot = await with_karpenter(pools=[pool("main", limit=64), pool("spare", limit=64)])
    assert not (await plan(snapshot, deployment("web", 20, cpu(5)))).problems
    assert "its limits" in said((await plan(snapshot, deployment("web", 36, cpu(5)))).problems)["web"]


@pytest.mark.long
async def test_a_new_node_must_be_in_the_zone_of_a_disk():
    filler = deployment("filler", 1, cpu(3), nodeSelector={ZONE: "b"})
    snapshot = await with_karpenter(*disk("db"), deployment("db", 1, cpu(2), volumes=claiming("db")), filler)
    drained = await plan(snapshot, change=Drain(["a"]))
    assert (drained.problems, [restart.ready_after for restart in drained.restarts]) == ([], [1])
    assert "the zone a is lost" in said((await plan(snapshot, change=LoseZone("a"))).problems)["db"]
    unread = await plan(without(snapshot, NODEPOOLS), change=Drain(["a"]))
    assert (unread.problems, unchecked(unread, "node autoscaling")) == ([], {"db"})


@pytest.mark.long
async def test_the_cluster_autoscaler_copies_a_node_up_to_the_groups_size():
    snapshot = await snapshot_of(nodes=[node("aks-web-1-vmss000000"), node("fixed", labels={"pool": "fixed"})])
    add(snapshot, CONFIGMAPS, status({"aks-web-1-vmss": (1, 3)}))
    report = await plan(snapshot, deployment("web", 4, cpu(3)))
    assert (report.problems, said(report.notes)) == ([], {"aks-web-1-vmss": "adds 2 nodes for pending pods"})
    assert "its limits" in said((await plan(snapshot, deployment("web", 5, cpu(3)))).problems)["web"]
    snapshot.of(CONFIGMAPS)[-1]["data"] = status({"aks-web-1-vmss": (1, 3), "aks-gpu-1-vmss": (0, 2)})["data"]
    report = await plan(snapshot, deployment("web", 1, nodeSelector={"pool": "gpu"}))
    assert (report.problems, unchecked(report, "node autoscaling")) == ([], {"web"})


@pytest.mark.long
async def test_fargate_gives_each_pod_a_node():
    key = "eks.amazonaws.com/compute-type"
    snapshot = await snapshot_of(
        deployment("web", 1), deployment("host", 1), nodes=[node("f", labels={key: "fargate"})]
    )
    snapshot.of(NODES)[0]["spec"]["taints"] = [{"key": key, "value": "fargate", "effect": "NoSchedule"}]
    for pod in snapshot.of(PODS):
        pod["spec"]["schedulerName"] = "fargate-scheduler"
    report = await plan(snapshot, deployment("web", 1, NEW), deployment("host", 1, hostNetwork=True), deployment("new"))
    assert said(report.problems).keys() == {"host"}
    assert "Fargate does not support hostNetwork" in said(report.problems)["host"]
    assert [(restart.object.name, restart.fewest_ready) for restart in report.restarts] == [("web", 1)]
    assert unchecked(report, "Fargate profiles") == {"new"}


@pytest.mark.parametrize(
    ("requirements", "shapes", "has_others"),
    [
        ([(TYPE, "In", "c6i.2xlarge", "r5.large")], {(8, 16), (2, 16)}, False),
        ([(TYPE, "In", "g5.xlarge")], set(), True),
        (
            [(CPUS, "Gte", "8"), (CPUS, "Lt", "17"), ("karpenter.k8s.aws/instance-family", "In", "m5")],
            {(8, 32), (16, 64)},
            False,
        ),
        ([(CPUS, "Lte", "2"), (CPUS, "NotIn", "1")], {(2, 4), (2, 8), (2, 16)}, True),
    ],
)
def test_requirements_choose_the_machines(requirements, shapes, has_others):
    pod = PodInfo.of({"metadata": {"name": "a"}, "spec": {"containers": []}})
    usual, special = NodePool(pool("main", *requirements), [], []).offers(pod)
    assert {(size.capacity["cpu"] // 1000, size.capacity["memory"] >> 30) for size in usual.sizes} == shapes
    assert bool(special.sizes) == has_others


@pytest.mark.parametrize(
    ("group", "name", "labels"),
    [
        ("https://example.com/zones/a/instanceGroups/gke-shop-web-40ce0341-grp", "gke-shop-web-40ce0341-t28s", {}),
        ("eks-web-0ac1b2d3-1111-2222-3333-444455556666", "ip-1", {"eks.amazonaws.com/nodegroup": "web"}),
        ("nodes-a.shop.example.com", "i-1", {"kops.k8s.io/instancegroup": "nodes-a"}),
    ],
)
def test_a_node_is_matched_with_its_group(group, name, labels):
    objects = {NODES: [{"metadata": {"name": name, "labels": labels}}], CONFIGMAPS: [status({group: (2, 5)})]}
    assert [found.headroom for found in node_groups(Snapshot("", {}, 0, objects=objects), {})] == [{"nodes": 3}]


def test_both_forms_of_the_status_give_the_same_sizes():
    draw = random.Random(1)
    for _ in range(20):
        sizes = {f"group-{number}": (draw.randrange(50), draw.randrange(500)) for number in range(draw.randrange(4))}
        text = "NodeGroups:\n" + "".join(
            f"  Name:   {name}\r\n  Health: Healthy (ready=1 cloudProviderTarget={now} (minSize=0, maxSize={most}))\n"
            for name, (now, most) in sizes.items()
        )
        assert group_sizes(text) == group_sizes(status(sizes)["data"]["status"]) == sizes
        assert group_sizes(text[: draw.randrange(len(text))]).keys() <= sizes.keys()


def test_a_pod_may_select_the_node_class_of_a_pool():
    main = pool("main", nodeClassRef={"group": "karpenter.k8s.aws", "kind": "EC2NodeClass", "name": "fast"})
    for name in ("fast", "other"):
        spec = {"containers": [], "nodeSelector": {"karpenter.k8s.aws/ec2nodeclass": name}}
        offers = NodePool(main, [], []).offers(PodInfo.of({"metadata": {"name": "a"}, "spec": spec}))
        assert any(offer.sizes for offer in offers) == (name == "fast")


def test_a_terminating_node_does_not_count_against_limits():
    states = ({}, {"deletionTimestamp": "2026-01-01T00:00:00Z"})
    nodes = [{"metadata": {"labels": MAIN} | state, "status": {"capacity": {"cpu": "4"}}} for state in states]
    assert NodePool(pool("main", limit=8), [], nodes).headroom == {"cpu": 4000}


def test_a_new_node_lacks_only_the_taints_of_conditions():
    keys = ("node.kubernetes.io/gpu", "node.kubernetes.io/not-ready", "cloud.google.com/impending-node-termination")
    taints = [{"key": key} for key in keys]
    assert NodeTemplate.like({"spec": {"taints": taints}}).taints == taints[:1]
