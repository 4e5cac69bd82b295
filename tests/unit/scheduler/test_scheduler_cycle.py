"""Filters, scores and the explanation, on documents as the API server stores them."""

import random
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.cycle import Decision, schedule
from sextant._systems.kubernetes.scheduler.plugins import default_filters, default_scores
from sextant._systems.kubernetes.scheduler.plugins.balanced_allocation import BalancedAllocation
from sextant._systems.kubernetes.scheduler.plugins.node_resources_fit import NodeResourcesFit
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo, pod_requests


def node(name: str, cpu: str = "4", memory: str = "8Gi", pods: str = "110", **spec: Any) -> dict[str, Any]:
    labels = {"kubernetes.io/hostname": name, **spec.pop("labels", {})}
    allocatable = {"cpu": cpu, "memory": memory, "pods": pods}
    return {"metadata": {"name": name, "labels": labels}, "spec": spec, "status": {"allocatable": allocatable}}


def pod(name: str = "p", cpu: str = "", memory: str = "", **spec: Any) -> PodInfo:
    requests = {key: value for key, value in (("cpu", cpu), ("memory", memory)) if value}
    container = {"name": "c", "resources": {"requests": requests}, "ports": spec.pop("ports", [])}
    return PodInfo.of(
        {"metadata": {"namespace": "d", "name": name, "uid": name}, "spec": {"containers": [container], **spec}}
    )


def cluster(*nodes: dict[str, Any]) -> Columns:
    columns = Columns()
    for one in nodes:
        columns.set_node(one)
    return columns


def decide(wanted: PodInfo, columns: Columns) -> Decision:
    return schedule(wanted, columns, default_filters(), default_scores(), lambda _count: 0)


def test_no_nodes_at_all() -> None:
    assert decide(pod(), Columns()).message == "no nodes available to schedule pods"


def test_the_emptier_node_wins() -> None:
    columns = cluster(node("a"), node("b"))
    columns.add_pod(pod("other", cpu="2", memory="4Gi"), "a")
    assert decide(pod(cpu="1", memory="1Gi"), columns).node == "b"


def test_reasons_are_counted_per_node_in_upstreams_words() -> None:
    columns = cluster(
        node("small", cpu="1"),
        node("cordoned", unschedulable=True),
        node("tainted", taints=[{"key": "k", "value": "v", "effect": "NoSchedule"}]),
        node("wrong", labels={"disk": "hdd"}),
        node("full", pods="0", labels={"disk": "ssd"}),
    )
    decision = decide(pod(cpu="2", nodeSelector={"disk": "ssd"}), columns)
    assert decision.node is None
    assert decision.message == (
        "0/5 nodes are available: 1 Too many pods, 1 node(s) had untolerated taint(s), 1 node(s) were unschedulable, "
        "2 node(s) didn't match Pod's node affinity/selector."
    )


def test_a_pod_goes_where_its_volumes_are() -> None:
    columns = cluster(node("a"), node("b"), node("c", unschedulable=True))
    here = [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["b", "c"]}]
    everywhere, at_b = (
        {"nodeSelectorTerms": [{"matchExpressions": one}]} for one in ([here[0] | {"operator": "Exists"}], here)
    )
    wanted = replace(pod(), volume_selectors=(everywhere, at_b))
    assert decide(wanted, columns).node == "b"
    columns.remove_node("b")
    assert decide(wanted, columns).message == (
        "0/2 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity, 1 node(s) were "
        "unschedulable."
    )


def test_the_claims_of_a_pod() -> None:
    volumes = [
        {"name": "a", "persistentVolumeClaim": {"claimName": "x"}},
        {"name": "b", "ephemeral": {"volumeClaimTemplate": {}}},
        {"name": "c"},
    ]
    assert pod(volumes=volumes).claims == ("x", "p-b")


def test_one_node_may_lack_two_resources() -> None:
    decision = decide(pod(cpu="8", memory="64Gi"), cluster(node("a")))
    assert decision.message == "0/1 nodes are available: 1 Insufficient cpu, 1 Insufficient memory."


def test_an_extended_resource_nobody_offers() -> None:
    wanted = PodInfo.of(
        {
            "metadata": {"name": "g", "uid": "g"},
            "spec": {"containers": [{"name": "c", "resources": {"requests": {"example.com/gpu": "1"}}}]},
        }
    )
    assert decide(wanted, cluster(node("a"))).message == "0/1 nodes are available: 1 Insufficient example.com/gpu."


@pytest.mark.parametrize(
    ("toleration", "fits"),
    [
        ({"operator": "Exists"}, True),
        ({"key": "k", "operator": "Exists"}, True),
        ({"key": "k", "value": "v"}, True),
        ({"key": "k", "value": "v", "effect": "NoSchedule"}, True),
        ({"key": "k", "value": "v", "effect": "NoExecute"}, False),
        ({"key": "k", "value": "other"}, False),
        ({"key": "other", "operator": "Exists"}, False),
    ],
)
def test_tolerations(toleration: dict[str, str], fits: bool) -> None:
    columns = cluster(node("a", taints=[{"key": "k", "value": "v", "effect": "NoSchedule"}]))
    assert (decide(pod(tolerations=[toleration]), columns).node == "a") is fits


@pytest.mark.parametrize(
    ("expression", "fits"),
    [
        ({"key": "zone", "operator": "In", "values": ["z1", "z2"]}, True),
        ({"key": "zone", "operator": "NotIn", "values": ["z1"]}, False),
        ({"key": "absent", "operator": "NotIn", "values": ["z1"]}, True),
        ({"key": "zone", "operator": "Exists"}, True),
        ({"key": "zone", "operator": "DoesNotExist"}, False),
        ({"key": "size", "operator": "Gt", "values": ["9"]}, True),
        ({"key": "size", "operator": "Lt", "values": ["10"]}, False),
        ({"key": "zone", "operator": "Gt", "values": ["1"]}, False),
    ],
)
def test_node_affinity_operators(expression: dict[str, Any], fits: bool) -> None:
    columns = cluster(node("a", labels={"zone": "z1", "size": "10"}))
    terms = {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    assert (decide(pod(affinity=affinity), columns).node == "a") is fits


def test_an_empty_affinity_term_matches_nothing() -> None:
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{}]}}}
    assert decide(pod(affinity=affinity), cluster(node("a"))).node is None


def test_preferred_affinity_outweighs_a_little_emptiness() -> None:
    columns = cluster(node("a"), node("b", labels={"disk": "ssd"}))
    columns.add_pod(pod("other", cpu="500m"), "b")
    preference = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}
    preferred = [{"weight": 1, "preference": preference}]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    assert decide(pod(affinity=affinity), columns).node == "b"


def test_host_ports_conflict_by_address_and_protocol() -> None:
    columns = cluster(node("a"))
    columns.add_pod(pod("one", ports=[{"hostPort": 80, "hostIP": "127.0.0.1"}]), "a")
    assert decide(pod("two", ports=[{"hostPort": 80}]), columns).node is None
    assert decide(pod("two", ports=[{"hostPort": 80, "hostIP": "127.0.0.2"}]), columns).node == "a"
    assert decide(pod("two", ports=[{"hostPort": 80, "protocol": "UDP"}]), columns).node == "a"
    columns.remove_pod("one")
    assert decide(pod("two", ports=[{"hostPort": 80}]), columns).node == "a"


def test_init_containers_count_by_their_peak_and_sidecars_stay() -> None:
    spec = {
        "containers": [{"name": "main", "resources": {"requests": {"cpu": "1"}}}],
        "initContainers": [
            {"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "500m"}}},
            {"name": "init", "resources": {"requests": {"cpu": "2"}}},
        ],
        "overhead": {"cpu": "10m"},
    }
    assert pod_requests(spec, nonzero=False) == {"cpu": 2510}


def test_a_pod_bound_before_its_node_is_known_counts_when_the_node_comes() -> None:
    columns = Columns()
    columns.add_pod(pod("early", cpu="3"), "late")
    columns.set_node(node("late"))
    assert decide(pod(cpu="2"), columns).message == "0/1 nodes are available: 1 Insufficient cpu."


def test_a_node_that_returns_has_its_pods_counted_again() -> None:
    columns = cluster(node("a"))
    columns.add_pod(pod("one", cpu="3"), "a")
    columns.remove_node("a")
    columns.set_node(node("a"))
    assert decide(pod(cpu="2"), columns).node is None


def test_a_fork_leaves_the_origin_alone() -> None:
    columns = cluster(node("a"))
    twin = columns.fork()
    twin.add_pod(pod("one", cpu="4"), "a")
    assert decide(pod(cpu="1"), twin).node is None
    assert decide(pod(cpu="1"), columns).node == "a"


def test_slots_grow_and_are_used_again() -> None:
    columns = cluster(*(node(f"n{number}") for number in range(40)))
    for number in range(39):
        columns.remove_node(f"n{number}")
    columns.set_node(node("new"))
    assert columns.node_count == 2
    assert columns.capacity == 64
    assert {decide(pod(), columns).node, "new", "n39"} == {"new", "n39"}


@pytest.mark.slow
@given(st.integers(1, 2**43), st.integers(0, 2**43), st.integers(0, 2**43))
def test_least_allocated_equals_integer_arithmetic(allocatable: int, used: int, wanted: int) -> None:
    columns = Columns()
    columns.set_node({"metadata": {"name": "n"}, "status": {"allocatable": {"memory": str(allocatable), "pods": "10"}}})
    columns.column(columns.nonzero, "memory")[0] = used
    info = PodInfo("d", "p", "p", 0, {}, {"memory": wanted}, {}, {}, (), ())
    expected = 0 if used + wanted > allocatable else (allocatable - used - wanted) * 100 // allocatable
    assert NodeResourcesFit().score(info, columns, columns.live)[0] == expected


@pytest.mark.slow
@given(st.integers(1, 10**6), st.integers(1, 10**12), st.integers(1, 10**6), st.integers(1, 10**12))
def test_balanced_allocation_equals_the_plain_formula(cpu: int, memory: int, want_cpu: int, want_memory: int) -> None:
    columns = Columns()
    allocatable = {"cpu": f"{cpu}m", "memory": str(memory), "pods": "10"}
    columns.set_node({"metadata": {"name": "n"}, "status": {"allocatable": allocatable}})
    info = PodInfo("d", "p", "p", 0, {"cpu": want_cpu, "memory": want_memory}, {}, {}, {}, (), ())
    fractions = min(want_cpu / cpu, 1), min(want_memory / memory, 1)
    evenness = int((1 - abs(fractions[0] - fractions[1]) / 2) * 100)
    expected = 50 + int((50 + evenness - 100) / 2)
    assert BalancedAllocation().score(info, columns, columns.live)[0] == expected


def test_counting_and_uncounting_leaves_nothing() -> None:
    rng = random.Random(7)
    columns = cluster(*(node(f"n{number}") for number in range(5)))
    for _ in range(500):
        uid = f"p{rng.randrange(30)}"
        if rng.random() < 0.5:
            columns.add_pod(pod(uid, cpu="100m", ports=[{"hostPort": 1 + rng.randrange(9)}]), f"n{rng.randrange(6)}")
        else:
            columns.remove_pod(uid)
    for number in range(30):
        columns.remove_pod(f"p{number}")
    assert not any(column.any() for column in (*columns.requested.values(), *columns.nonzero.values()))
    assert not any(slot.ports for _, slot in columns.indexed_slots())
    assert np.count_nonzero(columns.live) == 5


def test_an_absurd_request_leaves_no_trace() -> None:
    columns = cluster(node("a"))
    columns.add_pod(pod("small", cpu="101m"), "a")
    columns.add_pod(pod("absurd", cpu="9P"), "a")
    columns.remove_pod("absurd")
    assert columns.requested["cpu"][0] == 101
