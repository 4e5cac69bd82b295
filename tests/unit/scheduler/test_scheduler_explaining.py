"""Reasons per node."""

from typing import Any

from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.explain.verdicts import judge
from sextant._systems.kubernetes.scheduler.plugins import default_filters, default_scores
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


def columns_of(*names: str, cpu: str = "4") -> Columns:
    columns = Columns()
    for name in names:
        allocatable = {"cpu": cpu, "memory": "8Gi", "pods": "10"}
        columns.set_node({"metadata": {"name": name, "labels": {"name": name}}, "status": {"allocatable": allocatable}})
    return columns


def pod(name: str, cpu: str = "1", owner: str = "", **spec: Any) -> PodInfo:
    container = {"name": "c", "resources": {"requests": {"cpu": cpu}}}
    meta: dict[str, Any] = {"namespace": "d", "name": name, "uid": name}
    if owner:
        meta["ownerReferences"] = [{"kind": owner, "name": "x", "controller": True}]
    return PodInfo.of({"metadata": meta, "spec": {"containers": [container], **spec}})


def test_each_node_says_what_speaks_for_it_and_against_it() -> None:
    columns = columns_of("a", "b", "c")
    columns.add_pod(pod("large", "4"), "a")
    columns.add_pod(pod("small", "1"), "b")
    verdicts = judge(pod("new", "2"), columns, default_filters(), default_scores())
    assert [one.node for one in verdicts] == ["c", "b", "a"]
    assert verdicts[0].total > verdicts[1].total > 0
    assert (verdicts[2].refused_by, verdicts[2].reason) == ("NodeResourcesFit", "Insufficient cpu")
