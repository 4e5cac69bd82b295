"""Explains why a pod was placed on its node, or why it is unschedulable."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.cycle import NOBODY, Nominated, begin, run_filters
from sextant._systems.kubernetes.scheduler.framework import Plugin
from sextant._systems.kubernetes.scheduler.live.placer import Placer
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


@dataclass(slots=True)
class NodeVerdict:
    """The plug-ins' results for one node: the rejecting filter and its reasons, or the scores."""

    node: str
    refused_by: str = ""
    reason: str = ""
    scores: dict[str, int] = field(default_factory=dict)
    """Weighted scores by plug-in."""

    @property
    def total(self) -> int:
        return sum(self.scores.values())


@dataclass(slots=True)
class Explanation:
    node: str
    """The pod's current node, or "" if it has none."""
    summary: str
    verdicts: list[NodeVerdict]


def judge(
    pod: PodInfo, columns: Columns, filters: Sequence[Plugin], scores: Sequence[Plugin], nominated: Nominated = NOBODY
) -> list[NodeVerdict]:
    """Run all filters and scores for a pod and return the per-node results.

    The best node comes first and rejected nodes last.
    """
    begin(pod, columns, (*filters, *scores))
    verdicts = {index: NodeVerdict(slot.name) for index, slot in columns.indexed_slots()}
    found = run_filters(pod, columns, filters, nominated)
    for name, rejection in found.rejections:
        for index in np.flatnonzero(rejection.nodes).tolist():
            verdict = verdicts[index]
            verdict.refused_by, verdict.reason = name, ", ".join(filter(None, (verdict.reason, rejection.reason)))
    feasible = np.flatnonzero(found.feasible).tolist()
    for plugin in scores if feasible else ():
        weighted = (plugin.weight * plugin.score(pod, columns, found.feasible)).tolist()
        for index in feasible:
            verdicts[index].scores[plugin.name] = int(weighted[index])
    return sorted(verdicts.values(), key=lambda one: (bool(one.refused_by), -one.total, one.node))


async def explain(document: JSONObject, placer: Placer) -> Explanation:
    """Explain the scheduling of the Pod ``document``: filter and score all nodes as if it were scheduled now.

    All other pods stay in place. ``placer`` provides the scheduler cache and the profiles.
    """
    node, columns = document["spec"].get("nodeName", ""), placer.snapshot.columns
    pod = replace(PodInfo.of(document, placer.snapshot.pod_fields), node_name="")
    profile = placer.profiles.get(pod.scheduler)
    if profile is None:
        return Explanation(
            node, f'is left to the scheduler "{pod.scheduler}" (profiles here: {", ".join(placer.profiles)})', []
        )
    answers = await placer.consult(pod)
    with columns.trying(removed=[pod]):
        verdicts = judge(
            placer.complete(pod),
            columns,
            (*profile.filters, *answers),
            (*profile.scores, *answers),
            placer.nominations.by_node,
        )
    return Explanation(node, f"is on {node}" if node else _waits_for(pod), verdicts)


def _waits_for(pod: PodInfo) -> str:
    if pod.gates:
        return f"waits for its scheduling gates: {', '.join(pod.gates)}"
    if pod.nominated_node:
        return f"waits for preempted pods to leave {pod.nominated_node}"
    return f"waits with its pod group {pod.group}" if pod.group else "waits for a node"
