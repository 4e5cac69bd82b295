"""Generated clusters: the vectors say of every node what the plain rules say.

``SEXTANT_EFFORT`` asks for more of them than the quick form.
"""

from dataclasses import replace
from typing import Any

import msgspec
import pytest

from sextant._shared.kube.apimachinery.meta import key_of
from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.config.arguments import NodeResourcesFitArgs
from sextant._systems.kubernetes.scheduler.cycle import begin, schedule
from sextant._systems.kubernetes.scheduler.explain.verdicts import judge
from sextant._systems.kubernetes.scheduler.framework import Scope
from sextant._systems.kubernetes.scheduler.plugins import default_filters, default_scores
from sextant._systems.kubernetes.scheduler.plugins.balanced_allocation import BalancedAllocation
from sextant._systems.kubernetes.scheduler.plugins.inter_pod_affinity import InterPodAffinity
from sextant._systems.kubernetes.scheduler.plugins.node_resources_fit import NodeResourcesFit
from sextant._systems.kubernetes.scheduler.plugins.topology_spread import TopologySpread
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.score_cache import ScoreCache
from tests.support.effort import scaled
from tests.unit.scheduler import reference
from tests.unit.scheduler.generated import NAMESPACES, STRATEGIES, Maker

pytestmark = pytest.mark.slow

CLUSTERS = scaled(150)


def columns_of(cluster: reference.Cluster) -> Columns:
    columns = Columns()
    for name, labels in cluster.namespaces.items():
        columns.namespaces.set(name, labels)
    for node in cluster.nodes:
        columns.set_node(node)
    for pod in cluster.pods:
        columns.add_pod(PodInfo.of(pod), pod["spec"]["nodeName"])
    return columns


@pytest.mark.parametrize("seed", range(0, CLUSTERS, 50))
@pytest.mark.long(but_every=3)
def test_every_node_is_judged_as_by_the_plain_rules(seed: int) -> None:
    for number in range(seed, min(seed + 50, CLUSTERS)):
        maker = Maker(number)
        nodes = [maker.node(index) for index in range(maker.random.randint(1, 12))]
        names = [node["metadata"]["name"] for node in nodes]
        pods = [maker.pod(0.3, maker.random.choice(names)) for _ in range(maker.random.randint(0, 25))]
        cluster = reference.Cluster(nodes, pods, NAMESPACES)
        columns = columns_of(cluster)
        for _ in range(4):
            compare(cluster, columns, maker.pod(0.5), number)
        compare_whole(cluster, columns, maker.pod(0.1), number)


def compare(cluster: reference.Cluster, columns: Columns, pod: dict[str, Any], seed: int) -> None:
    info = PodInfo.of(pod)
    slots = [columns.slot_of[node["metadata"]["name"]] for node in cluster.nodes]
    rules = ((InterPodAffinity(), reference.affinity_refusal), (TopologySpread(), reference.spread_refusal))
    for plugin, plain in rules:
        begin(info, columns, [plugin])
        found = {
            slot: rejection.reason
            for rejection in plugin.filter(info, columns)
            for slot in rejection.nodes.nonzero()[0]
        }
        expected = [plain(cluster, pod, node) for node in cluster.nodes]
        assert [found.get(slot, "") for slot in slots] == expected, (seed, plugin.name, pod)
    feasible = [node for node in cluster.nodes if not reference.affinity_refusal(cluster, pod, node)] or cluster.nodes
    mask = columns.where(columns.slot_of[node["metadata"]["name"]] for node in feasible)
    for scorer, plain_scores in (
        (InterPodAffinity(), reference.affinity_scores),
        (TopologySpread(), reference.spread_scores),
    ):
        scores = scorer.score(info, columns, mask)
        chosen = [int(scores[columns.slot_of[node["metadata"]["name"]]]) for node in feasible]
        assert chosen == plain_scores(cluster, pod, feasible), (seed, scorer.name, pod)


def compare_whole(cluster: reference.Cluster, columns: Columns, pod: dict[str, Any], seed: int) -> None:
    strategy = STRATEGIES[seed % len(STRATEGIES)]
    fit = NodeResourcesFit(msgspec.convert({"scoringStrategy": strategy}, NodeResourcesFitArgs))
    scores = [fit if one.name == fit.name else one for one in default_scores() if one.name != "VolumeBinding"]
    verdicts = {one.node: one for one in judge(PodInfo.of(pod), columns, default_filters(), scores)}
    assert [verdicts[key_of(node)].refused_by for node in cluster.nodes] == [
        reference.refuser(cluster, pod, node) for node in cluster.nodes
    ], seed
    if feasible := [node for node in cluster.nodes if not verdicts[key_of(node)].refused_by]:
        found = {
            one.name: [verdicts[key_of(node)].scores[one.name] / one.weight for node in feasible] for one in scores
        }
        assert found == reference.scores(cluster, pod, feasible, strategy), seed
        for one in (fit, BalancedAllocation()):
            if one.score_scope(info := PodInfo.of(pod), columns) is Scope.LOCAL:
                assert [one.score_on(info, columns, columns.slot_of[key_of(node)]) for node in feasible] == found[
                    one.name
                ], seed


@pytest.mark.parametrize("seed", range(CLUSTERS // 50))
@pytest.mark.long(but_every=3)
def test_kept_scores_choose_as_a_whole_cycle_does(seed: int) -> None:
    maker, placed = Maker(seed), []
    columns = columns_of(reference.Cluster([maker.node(number) for number in range(30)], [], NAMESPACES))
    ranker = ScoreCache(columns, default_filters(), default_scores())
    templates = [PodInfo.of(maker.pod(0.1, wide_bans=False)) for _ in range(8)]
    pod = templates[0]
    for step in range(300):
        pod = replace(pod if maker.maybe(0.6) else maker.random.choice(templates), uid=f"step{step}")
        nominated = {"n1": {"rival": replace(templates[0], uid="rival")}} if maker.maybe(0.1) else {}
        node = ranker.decide(pod, step.__mod__, nominated).node
        assert (
            node == schedule(pod, columns.fork(), default_filters(), default_scores(), step.__mod__, nominated).node
        ), step
        if node:
            columns.add_pod(pod, node)
            placed.append(pod.uid)
        if placed and maker.maybe(0.6):
            columns.remove_pod(placed.pop(maker.random.randrange(len(placed))))
        if maker.maybe(0.03):
            columns.set_node(maker.node(maker.random.randrange(40)))
        if maker.maybe(0.01):
            columns.remove_node(f"n{maker.random.randrange(40)}")
    assert placed
