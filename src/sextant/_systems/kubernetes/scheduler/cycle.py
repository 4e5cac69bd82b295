"""The scheduling cycle: filters and scores all nodes for one pod, as a pure function.

No clock, no I/O, no randomness of its own: the same input always gives the same decision and the same explanation.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.framework import FilterPlugin, Plugin, Rejection, Scope, ScorePlugin
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.thirdparty import as_plugins

type TieBreak = Callable[[int], int]
type Nominated = Mapping[str, Mapping[str, PodInfo]]
"""The nominated pods, for which preemption is freeing resources, by node and UID."""
NOBODY: Nominated = MappingProxyType({})


@dataclass(frozen=True, slots=True)
class Decision:
    """The result of a scheduling cycle: the chosen node, or why none fits.

    ``reasons`` counts the nodes per reason; ``plugins`` names the rejecting plug-ins.
    """

    node: str | None
    node_count: int
    feasible_count: int
    reasons: dict[str, int] = field(default_factory=dict)
    plugins: frozenset[str] = frozenset()
    score: int = 0
    helpless: Mask | None = None
    """For an unschedulable pod, the nodes where preemption would not help (UnschedulableAndUnresolvable)."""
    refusal: str = ""
    """The PreFilter message, if the pod is unschedulable regardless of the node."""

    @property
    def message(self) -> str:
        """Upstream's event text: ``0/3 nodes are available: 1 Insufficient cpu, 2 Too many pods.``"""
        if not self.node_count:
            return "no nodes available to schedule pods"
        if self.refusal:
            return f"0/{self.node_count} nodes are available: {self.refusal}."
        return availability(self.node_count, self.reasons)


def availability(node_count: int, reasons: dict[str, int]) -> str:
    """Format kube-scheduler's "0/N nodes are available" message. ``reasons`` counts the rejected nodes by reason."""
    parts = sorted(f"{count} {reason}" for reason, count in reasons.items() if count)
    if not parts:
        return f"0/{node_count} nodes are available."
    return f"0/{node_count} nodes are available: {', '.join(parts)}."


@dataclass(slots=True)
class FilterResult:
    """The result of filtering: the feasible nodes, and which plug-in rejected each of the others."""

    feasible: Mask
    rejections: list[tuple[str, Rejection]] = field(default_factory=list)
    refusal: str = ""

    def reject(self, plugin: str, rejections: Iterable[Rejection]) -> None:
        """Remove the nodes that a plug-in rejected from the feasible set, and record the reasons."""
        before = self.feasible
        for rejection in rejections:
            hit = rejection.nodes & before
            if hit.any():
                self.rejections.append((plugin, Rejection(rejection.reason, hit, rejection.resolvable)))
                self.feasible = self.feasible & ~hit


def schedule(
    pod: PodInfo,
    columns: Columns,
    filters: Sequence[FilterPlugin],
    scores: Sequence[ScorePlugin],
    tie_break: TieBreak,
    nominated: Nominated = NOBODY,
) -> Decision:
    """Run one scheduling cycle: choose the pod's nominated node if it fits, else the node with the highest score.

    ``filters`` and ``scores`` are the Filter and Score plug-ins. ``tie_break(n)`` picks one of ``n`` nodes with equal
    scores. ``nominated`` holds the pods for which preemption has reserved room, by node.
    """
    filtering, scoring = as_plugins(filters), as_plugins(scores)
    begin(pod, columns, (*filtering, *scoring))
    found = run_filters(pod, columns, filtering, nominated)
    reasons: dict[str, int] = {}
    helpless = np.zeros(columns.capacity, dtype=np.bool_)
    for _, rejection in found.rejections:
        reasons[rejection.reason] = reasons.get(rejection.reason, 0) + int(np.count_nonzero(rejection.nodes))
        if not rejection.resolvable:
            helpless |= rejection.nodes
    plugins = frozenset(name for name, _ in found.rejections)
    count = int(np.count_nonzero(found.feasible))
    if not count:
        return Decision(None, columns.node_count, 0, reasons, plugins, helpless=helpless, refusal=found.refusal)
    total = total_score(pod, columns, scoring if count > 1 else (), found.feasible)
    chosen = columns.slot_of.get(pod.nominated_node)
    if chosen is None or not found.feasible[chosen]:
        chosen = best_slot(total, found.feasible, tie_break)
    return Decision(columns.node(chosen).name, columns.node_count, count, reasons, plugins, int(total[chosen]))


def begin(pod: PodInfo, columns: Columns, plugins: Iterable[Plugin]) -> None:
    """Notify each plug-in, once, of the start of a cycle."""
    for plugin in dict.fromkeys(plugins):
        plugin.begin(pod, columns)


def run_filters(
    pod: PodInfo, columns: Columns, filters: Sequence[Plugin], nominated: Nominated = NOBODY
) -> FilterResult:
    """Run the PreFilter and Filter plug-ins in order.

    Each rejected node is attributed to the first plug-in that rejects it.
    """
    found = FilterResult(columns.live)
    for plugin in filters:
        if why := plugin.refuse(pod):
            found.refusal = why
            found.reject(plugin.name, [Rejection(why, columns.live, resolvable=False)])
            return found
    for plugin in filters:
        found.reject(plugin.name, plugin.filter(pod, columns))
    respect_nominated(pod, columns, filters, nominated, found)
    return found


def respect_nominated(
    pod: PodInfo, columns: Columns, filters: Sequence[Plugin], nominated: Nominated, found: FilterResult
) -> None:
    """Reject the nodes on which the pod fits only by taking room that preemption reserved for other pods.

    The filters run again with the ``nominated`` pods added to their nodes, and the result ``found`` is updated in
    place.
    """
    for node in nominated:
        slot = columns.slot_of.get(node)
        if slot is None or not found.feasible[slot] or not (competitors := competing_nominations(pod, node, nominated)):
            continue
        with columns.trying(added=[(rival, node) for rival in competitors]):
            plugin, reasons = first_rejection(pod, columns, filters, slot)
        begin(pod, columns, filters)
        found.reject(plugin, [Rejection(reason, columns.where([slot])) for reason in reasons])


def competing_nominations(pod: PodInfo, node: str, nominated: Nominated) -> list[PodInfo]:
    """Return the other pods nominated for ``node`` whose priority is at least that of ``pod``."""
    return [
        other for other in nominated.get(node, {}).values() if other.priority >= pod.priority and other.uid != pod.uid
    ]


def pod_dependent(pod: PodInfo, columns: Columns, filters: Sequence[Plugin]) -> list[Plugin]:
    """Return the Filter plug-ins whose result for ``pod`` depends on the other pods in the cluster."""
    return [plugin for plugin in filters if plugin.filter_scope(pod, columns) in (Scope.LOCAL, Scope.CLUSTER)]


def first_rejection(pod: PodInfo, columns: Columns, filters: Sequence[Plugin], slot: int) -> tuple[str, list[str]]:
    """Check one node, by its ``slot`` index, against the Filter plug-ins whose result depends on other pods.

    Returns the name and reasons of the first plug-in that rejects the node. Both are empty if none does.
    """
    begin(pod, columns, filters)
    for plugin in pod_dependent(pod, columns, filters):
        if reasons := [rejection.reason for rejection in plugin.filter(pod, columns) if rejection.nodes[slot]]:
            return plugin.name, reasons
    return "", []


def total_score(pod: PodInfo, columns: Columns, scores: Sequence[Plugin], feasible: Mask) -> Numbers:
    """Return each node's weighted sum of the Score plug-ins' results."""
    total: Numbers = np.zeros(columns.capacity)
    for plugin in scores:
        total += plugin.weight * plugin.score(pod, columns, feasible)
    return total


def best_slot(total: Numbers, feasible: Mask, tie_break: TieBreak) -> int:
    """Return the slot index of the feasible node with the highest score. ``tie_break`` chooses among equals."""
    top = total.argmax()
    if not feasible[top]:
        top = np.where(feasible, total, -np.inf).argmax()
    best = ((total == total[top]) & feasible).nonzero()[0]
    return int(best[tie_break(len(best))])
