"""InterPodAffinity: pod affinity and anti-affinity, in both directions.

The filter checks the pod's required terms and the required anti-affinity of existing pods. The score uses the preferred
terms of both.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.columns.nodelabels import MISSING
from sextant._systems.kubernetes.scheduler.columns.pod_counts import PodQuery, query_of
from sextant._systems.kubernetes.scheduler.config.arguments import InterPodAffinityArgs
from sextant._systems.kubernetes.scheduler.framework import MAX_NODE_SCORE, Change, Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.selectors import AffinityTerm


class InterPodAffinity(Plugin):
    name = "InterPodAffinity"
    weight = 2
    events = frozenset({Event.NODE, Event.POD_PLACED, Event.POD_DELETED, Event.NAMESPACE})

    def __init__(self, args: InterPodAffinityArgs | None = None) -> None:
        self._args = args or InterPodAffinityArgs()

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER if pod.near or pod.away or any(_bans(pod, columns)) else Scope.NONE

    def score_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.CLUSTER if any(self._wishes(pod, columns)) else Scope.NONE

    def helps(self, pod: PodInfo, change: Change, columns: Columns) -> bool:
        other = change.pod
        if other is None:
            return True
        if change.event is Event.POD_PLACED:
            return _means(pod.near, other, columns)
        return _means((*pod.near, *pod.away), other, columns) or _means(other.away, pod, columns)

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        far = _far_from_friends(pod, columns) if pod.near else np.zeros(columns.capacity, dtype=np.bool_)
        close = np.zeros(columns.capacity, dtype=np.bool_)
        for term in pod.away:
            close |= _domains_with(_matching((term,), columns), term.topology_key, columns)
        unwelcome = np.zeros(columns.capacity, dtype=np.bool_)
        for key, owners in _bans(pod, columns):
            unwelcome |= _domains_with(owners, key, columns)
        return (
            Rejection("node(s) didn't match pod affinity rules", far, resolvable=False),
            Rejection("node(s) didn't match pod anti-affinity rules", close & ~far),
            Rejection("node(s) didn't satisfy existing pods anti-affinity rules", unwelcome & ~far & ~close),
        )

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """Return each node's sum of preferred term weights, normalized between the worst and best feasible node."""
        wishes = np.zeros(columns.capacity)
        for weight, key, counts in self._wishes(pod, columns):
            wishes += weight * _spread_out(counts, key, columns)
        among = wishes[feasible]
        lowest, highest = among.min(), among.max()
        if highest == lowest:
            return np.zeros(columns.capacity)
        scores: Numbers = np.trunc(MAX_NODE_SCORE * ((wishes - lowest) / (highest - lowest)))
        return scores

    def _wishes(self, pod: PodInfo, columns: Columns) -> Iterator[tuple[int, str, Numbers]]:
        """Yield (weight, topology key, matching pods per node) for each affinity term that is scored.

        The pod's own terms come first, then the terms of existing pods that match it.
        """
        if self._args.ignore_preferred_terms_of_existing_pods and not (pod.rather_near or pod.rather_away):
            return
        for sign, terms in ((1, pod.rather_near), (-1, pod.rather_away)):
            for term in terms:
                yield sign * term.weight, term.topology_key, _matching((term,), columns)
        for kind, term, owners in columns.pod_counts.terms_about(pod, columns.namespaces.labels_of(pod.namespace)):
            if not kind.is_required:
                yield term.weight if kind.is_near else -term.weight, term.topology_key, owners
            elif kind.is_near:
                yield self._args.hard_pod_affinity_weight, term.topology_key, owners


def _bans(pod: PodInfo, columns: Columns) -> Iterator[tuple[str, Numbers]]:
    """Yield (topology key, pods per node) for existing pods' required anti-affinity terms that match ``pod``."""
    for kind, term, owners in columns.pod_counts.terms_about(pod, columns.namespaces.labels_of(pod.namespace)):
        if kind.is_required and not kind.is_near:
            yield term.topology_key, owners


def _means(terms: Sequence[AffinityTerm], pod: PodInfo, columns: Columns) -> bool:
    namespace_labels = columns.namespaces.labels_of(pod.namespace)
    return any(term.pods.matches(pod.namespace, namespace_labels, pod.labels) for term in terms)


def _far_from_friends(pod: PodInfo, columns: Columns) -> Mask:
    """Return the mask of nodes that violate the pod's required pod affinity.

    If no existing pod matches and the pod matches its own terms, any node with the topology labels is allowed.
    """
    friends = _matching(pod.near, columns)
    lacking = np.zeros(columns.capacity, dtype=np.bool_)
    alone = np.zeros(columns.capacity, dtype=np.bool_)
    anywhere = False
    for key in {term.topology_key for term in pod.near}:
        befriended = _domains_with(friends, key, columns)
        lacking |= columns.label(key).ids == MISSING
        alone |= ~befriended
        anywhere = anywhere or bool(befriended.any())
    namespace_labels = columns.namespaces.labels_of(pod.namespace)
    is_own_friend = all(term.pods.matches(pod.namespace, namespace_labels, pod.labels) for term in pod.near)
    return lacking if is_own_friend and not anywhere else lacking | alone


def _matching(terms: Sequence[AffinityTerm], columns: Columns) -> Numbers:
    """Return the number of pods on each node that match all ``terms``."""
    parts = tuple(query_of(term.pods, columns.namespaces) for term in terms)
    return columns.pod_counts.per_node(PodQuery(parts, counts_leaving=True))


def _spread_out(counts: Numbers, key: str, columns: Columns) -> Numbers:
    """Return, for each node, the sum of ``counts`` over its topology domain; 0 if it lacks the label ``key``."""
    label = columns.label(key)
    domains = label.sums(counts)
    domains[MISSING] = 0
    return domains.take(label.ids)


def _domains_with(counts: Numbers, key: str, columns: Columns) -> Mask:
    mask: Mask = _spread_out(counts, key, columns) > 0
    return mask
