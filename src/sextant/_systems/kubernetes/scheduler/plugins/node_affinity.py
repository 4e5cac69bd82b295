"""NodeAffinity: filters by node selector and required terms, and scores by preferred terms.

A profile may add terms through ``addedAffinity``.
"""

from collections.abc import Sequence

import msgspec
import numpy as np

from sextant._shared.kube.apimachinery.labels import Requirement
from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.config.arguments import NodeAffinityArgs
from sextant._systems.kubernetes.scheduler.framework import Change, Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.plugins.scoring import normalized
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.selectors import PREFERRED, REQUIRED, NodeTerm, node_term, node_terms


class NodeAffinity(Plugin):
    name = "NodeAffinity"
    weight = 2
    events = frozenset({Event.NODE})

    def __init__(self, args: NodeAffinityArgs | None = None) -> None:
        added = msgspec.to_builtins((args or NodeAffinityArgs()).added_affinity)
        self._enforced, self._preferred = node_terms(added[REQUIRED]), added[PREFERRED]

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NODES if pod.node_selector or pod.node_affinity or self._enforced is not None else Scope.NONE

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        allowed = columns.matching(self._enforced)
        return (
            Rejection("node(s) didn't match scheduler-enforced node affinity", ~allowed, resolvable=False),
            Rejection(
                "node(s) didn't match Pod's node affinity/selector", allowed & ~eligible(pod, columns), resolvable=False
            ),
        )

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        return change.node in columns.slot_of and bool(eligible(pod, columns)[columns.slot_of[change.node]])

    def score_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NODES if self._preferred or pod.node_affinity.get(PREFERRED) else Scope.NONE

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """The sum of the weights of matching preferred terms, scaled so that the best node has 100."""
        sums = np.zeros(columns.capacity)
        for term in (*self._preferred, *(pod.node_affinity.get(PREFERRED) or ())):
            sums += float(term["weight"]) * columns.matching((node_term(term.get("preference") or {}),))
        return normalized(sums, feasible)


def eligible(pod: PodInfo, columns: Columns) -> Mask:
    """Return the mask of nodes that the pod's node selector and required terms allow. Do not modify it."""
    mask = columns.matching(node_terms(pod.node_affinity.get(REQUIRED)))
    if pod.node_selector:
        wanted = tuple(Requirement(key, "=", (value,)) for key, value in pod.node_selector.items())
        mask = mask & columns.matching((NodeTerm(wanted, ()),))
    return mask
