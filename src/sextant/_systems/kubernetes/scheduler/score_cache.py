"""A cache of filter and score results, shared by the pods of one template and updated for changed nodes.

With the same tie-break, ``ScoreCache.decide`` chooses the same node as ``cycle.schedule``.
"""

from collections import OrderedDict
from collections.abc import Hashable, Sequence

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.cycle import (
    NOBODY,
    Decision,
    FilterResult,
    Nominated,
    TieBreak,
    begin,
    best_slot,
    respect_nominated,
    schedule,
    total_score,
)
from sextant._systems.kubernetes.scheduler.framework import ALL_SLOTS, Plugin, Scope, Slots
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

FEW_SLOTS = 4
MAX_TEMPLATES = 256
"""The maximum number of cached pod templates. Each takes about 20 bytes per node."""


class ScoreCache:
    """Selects nodes from cached results, for one set of plug-ins and one ``Columns``."""

    def __init__(self, columns: Columns, filters: Sequence[Plugin], scores: Sequence[Plugin]) -> None:
        self._columns, self._filters, self._scores = columns, filters, scores
        self._stateful = [plugin for plugin in (*filters, *scores) if plugin.implements("begin")]
        self._refusing = [plugin for plugin in filters if plugin.implements("refuse")]
        self._kept: OrderedDict[Hashable, _Ranking] = OrderedDict()

    def decide(self, pod: PodInfo, tie_break: TieBreak, nominated: Nominated = NOBODY) -> Decision:
        """Select a node for the pod from cached filter and score results.

        ``tie_break(n)`` picks one of ``n`` nodes with equal scores, and ``nominated`` holds the pods for which
        preemption has reserved room. The full scheduling cycle runs only for an unschedulable pod, to collect the
        reasons.
        """
        return self._from_kept(pod, tie_break, nominated) or schedule(
            pod, self._columns, self._filters, self._scores, tie_break, nominated
        )

    def _from_kept(self, pod: PodInfo, tie_break: TieBreak, nominated: Nominated) -> Decision | None:
        columns = self._columns
        begin(pod, columns, self._stateful)
        if any(plugin.refuse(pod) for plugin in self._refusing):
            return None
        ranking = self._ranking(pod)
        found = FilterResult(ranking.feasible(pod))
        if (slot := columns.slot_of.get(pod.nominated_node)) is not None:
            own = {pod.nominated_node: nominated.get(pod.nominated_node, {})}
            respect_nominated(pod, columns, self._filters, own, found)
            if found.feasible[slot]:
                return Decision(pod.nominated_node, columns.node_count, 1)
        respect_nominated(pod, columns, self._filters, nominated, found)
        count = int(np.count_nonzero(found.feasible))
        if not count:
            return None
        chosen = best_slot(ranking.total(pod, found.feasible), found.feasible, tie_break)
        return Decision(columns.node(chosen).name, columns.node_count, count)

    def _ranking(self, pod: PodInfo) -> _Ranking:
        key = (pod.template, pod.siblings)
        ranking = self._kept.pop(key, None)
        if ranking is None or ranking.version != self._columns.version:
            ranking = _Ranking(pod, self._columns, self._filters, self._scores)
        # what claims need changes without any change of the pod
        if pod.template and not pod.claims:
            self._kept[key] = ranking
            if len(self._kept) > MAX_TEMPLATES:
                self._kept.popitem(last=False)
        return ranking


class _Ranking:
    """The cached filter and score results for one pod template, grouped by what the plug-ins depend on."""

    def __init__(self, pod: PodInfo, columns: Columns, filters: Sequence[Plugin], scores: Sequence[Plugin]) -> None:
        self.version = columns.version
        self._columns = columns
        node_filters, self._local_filters, self._cluster_filters = _by_scope(
            [(plugin, plugin.filter_scope(pod, columns)) for plugin in filters]
        )
        self._node_scores, self._local_scores, self._cluster_scores = _by_scope(
            [(score, score.score_scope(pod, columns)) for score in scores]
        )
        self._allowed = self._passing(pod, node_filters, columns.live, ALL_SLOTS)
        self._fits = np.zeros(columns.capacity, dtype=np.bool_)
        self._local_total = np.zeros(columns.capacity)
        self._node_total: tuple[bytes, Numbers] | None = None
        self._revision = columns.revision
        is_narrow = np.count_nonzero(self._allowed) < columns.capacity // 4
        self._mend(pod, self._allowed.nonzero()[0] if is_narrow else ALL_SLOTS)

    def feasible(self, pod: PodInfo) -> Mask:
        changed = self._columns.changed_since(self._revision)
        if changed is None:
            self._mend(pod, ALL_SLOTS)
        elif len(changed) > FEW_SLOTS:
            self._mend(pod, np.array(changed))
        else:
            for slot in changed:
                self._mend_one(pod, slot)
        self._revision = self._columns.revision
        return self._passing(pod, self._cluster_filters, self._fits, ALL_SLOTS)

    def total(self, pod: PodInfo, feasible: Mask) -> Numbers:
        total = self._local_total
        if self._node_scores:
            # these are normalised over the feasible nodes
            among = feasible.tobytes()
            if self._node_total is None or self._node_total[0] != among:
                self._node_total = among, total_score(pod, self._columns, self._node_scores, feasible)
            total = total + self._node_total[1]
        for plugin in self._cluster_scores:
            total = total + plugin.weight * plugin.score(pod, self._columns, feasible)
        return total

    def _mend(self, pod: PodInfo, at: Slots) -> None:
        self._fits[at] = self._passing(pod, self._local_filters, self._allowed, at)
        self._local_total[at] = sum(
            local_score.weight * local_score.score_at(pod, self._columns, at) for local_score in self._local_scores
        )

    def _mend_one(self, pod: PodInfo, slot: int) -> None:
        if self._allowed[slot]:
            self._fits[slot] = all(
                local_filter.passes_on(pod, self._columns, slot) for local_filter in self._local_filters
            )
            self._local_total[slot] = sum(
                local_score.weight * local_score.score_on(pod, self._columns, slot)
                for local_score in self._local_scores
            )

    def _passing(self, pod: PodInfo, filters: Sequence[Plugin], among: Mask, at: Slots) -> Mask:
        passing = among[at]
        for plugin in filters:
            passing = passing & plugin.passes(pod, self._columns, at)
        return passing


def _by_scope(scoped: Sequence[tuple[Plugin, Scope]]) -> list[list[Plugin]]:
    return [[one for one, scope in scoped if scope is wanted] for wanted in (Scope.NODES, Scope.LOCAL, Scope.CLUSTER)]
