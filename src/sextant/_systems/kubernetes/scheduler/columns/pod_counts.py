"""Per-node counts of the pods that match a selector, and of the affinity terms that placed pods carry.

A count is computed on first use and then updated incrementally, so a filter takes a few array passes regardless of the
number of pods.
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import numpy as np

from sextant._shared.kube.apimachinery.labels import Selector
from sextant._systems.kubernetes.scheduler.columns.sparse_sums import Numbers, SparseSums
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.selectors import AffinityTerm, PodTerm

MAX_CACHED_QUERIES = 512
"""The maximum number of cached pod counts. Each takes one number per node."""


class SelectorIndex[T]:
    """Finds the selectors that match a label set, by indexing each under a label value that it requires."""

    def __init__(self) -> None:
        self._homes: dict[tuple[str, str] | None, dict[T, Selector]] = {}

    def add(self, selector: Selector, item: T) -> None:
        for pair in _demanded(selector) or (None,):
            self._homes.setdefault(pair, {})[item] = selector

    def discard(self, selector: Selector, item: T) -> None:
        for pair in _demanded(selector) or (None,):
            del self._homes[pair][item]
            if not self._homes[pair]:
                del self._homes[pair]

    def matching(self, labels: Mapping[str, str]) -> Iterator[T]:
        for pair in (None, *labels.items()):
            for item, selector in self._homes.get(pair, {}).items():
                if selector.matches(labels):
                    yield item


def _demanded(selector: Selector) -> set[tuple[str, str]]:
    """Return the label pairs under which to index a selector: a matching pod has at least one of them.

    The set is empty if the selector requires no specific value.
    """
    for requirement in selector.requirements:
        if requirement.operator in ("=", "==", "in"):
            return {(requirement.key, value) for value in requirement.values}
    return set()


class PodQuery(NamedTuple):
    """A query for the pods that match all of several (namespaces, selector) pairs.

    A namespace set of None means all namespaces.
    """

    parts: tuple[tuple[frozenset[str] | None, Selector], ...]
    counts_leaving: bool

    def matches(self, pod: PodInfo) -> bool:
        if pod.is_leaving and not self.counts_leaving:
            return False
        return all(
            (namespaces is None or pod.namespace in namespaces) and selector.matches(pod.labels)
            for namespaces, selector in self.parts
        )


class TermKind(NamedTuple):
    """The kind of a pod affinity term: affinity or anti-affinity, required or preferred."""

    is_near: bool
    is_required: bool


class _ExistingTerm(NamedTuple):
    kind: TermKind
    term: AffinityTerm


class PodCounts:
    """Incremental per-node pod counts. ``Columns`` notifies it of every added and removed pod."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._pods: dict[str, tuple[PodInfo, int]] = {}
        self._answers: OrderedDict[PodQuery, Numbers] = OrderedDict()
        self._questions: SelectorIndex[PodQuery] = SelectorIndex()
        self._labelled: dict[tuple[str, str], set[str]] = {}
        self._owners = SparseSums(capacity)
        self.terms_version = 0
        """Incremented when a pod adds an affinity term that no other pod has."""
        self._carried: SelectorIndex[_ExistingTerm] = SelectorIndex()

    def __len__(self) -> int:
        return len(self._pods)

    def fork(self) -> PodCounts:
        """Return a copy with the same pods and no cached counts."""
        twin = PodCounts(self._capacity)
        for pod, slot in self._pods.values():
            twin.add(pod, slot)
        return twin

    def grow(self, capacity: int) -> None:
        self._owners.grow(capacity)
        added = capacity - self._capacity
        self._capacity = capacity
        for query, counts in self._answers.items():
            self._answers[query] = np.concatenate([counts, np.zeros(added)])

    def find(self, uid: str) -> tuple[PodInfo, int] | None:
        """Look up a pod by UID. Returns the pod and its node's slot index, or None."""
        return self._pods.get(uid)

    def add(self, pod: PodInfo, slot: int) -> None:
        self._pods[pod.uid] = (pod, slot)
        for pair in pod.labels.items():
            self._labelled.setdefault(pair, set()).add(pod.uid)
        self._count(pod, slot, 1)

    def refresh(self, pod: PodInfo) -> int:
        """Replace a stored pod with a newer version that changes no count; return the slot index of its node."""
        slot = self._pods[pod.uid][1]
        self._pods[pod.uid] = (pod, slot)
        return slot

    def remove(self, uid: str) -> None:
        pod, slot = self._pods.pop(uid)
        for pair in pod.labels.items():
            self._labelled[pair].remove(uid)
            if not self._labelled[pair]:
                del self._labelled[pair]
        self._count(pod, slot, -1)

    def _count(self, pod: PodInfo, slot: int, sign: int) -> None:
        for query in self._questions.matching(pod.labels):
            if query.matches(pod):
                self._answers[query][slot] += sign
        for carried in _carried_by(pod):
            if carried not in self._owners:
                self._carried.add(carried.term.pods.selector, carried)
                self.terms_version += 1
            self._owners.add(carried, slot, sign)
            if carried not in self._owners:
                self._carried.discard(carried.term.pods.selector, carried)

    def per_node(self, query: PodQuery) -> Numbers:
        """Return the number of matching pods on each node. Do not modify the result."""
        counts = self._answers.get(query)
        if counts is not None:
            self._answers.move_to_end(query)
            return counts
        counts = np.zeros(self._capacity)
        pairs = _demanded(query.parts[0][1])
        for uid in (uid for pair in pairs for uid in self._labelled.get(pair, ())) if pairs else self._pods:
            pod, slot = self._pods[uid]
            if query.matches(pod):
                counts[slot] += 1
        self._answers[query] = counts
        self._questions.add(query.parts[0][1], query)
        if len(self._answers) > MAX_CACHED_QUERIES:
            oldest, _ = self._answers.popitem(last=False)
            self._questions.discard(oldest.parts[0][1], oldest)
        return counts

    def terms_about(
        self, pod: PodInfo, namespace_labels: Mapping[str, str]
    ) -> Iterator[tuple[TermKind, AffinityTerm, Numbers]]:
        """Yield the affinity terms of placed pods that match ``pod``, each with its per-node count."""
        for carried in self._carried.matching(pod.labels):
            if carried.term.pods.matches(pod.namespace, namespace_labels, pod.labels):
                yield carried.kind, carried.term, self._owners.per_node(carried)


def _carried_by(pod: PodInfo) -> Iterable[_ExistingTerm]:
    if not pod.has_pod_affinity:
        return
    for kind, terms in (
        (TermKind(is_near=True, is_required=True), pod.near),
        (TermKind(is_near=False, is_required=True), pod.away),
        (TermKind(is_near=True, is_required=False), pod.rather_near),
        (TermKind(is_near=False, is_required=False), pod.rather_away),
    ):
        for term in terms:
            yield _ExistingTerm(kind, term)


def query_of(term: PodTerm, namespaces_like: NamespaceFinder) -> tuple[frozenset[str] | None, Selector]:
    """Convert a pod affinity term to the (namespaces, label selector) pair that a ``PodQuery`` needs.

    ``namespaces_like`` resolves the term's namespace selector. A namespace set of None means all namespaces.
    """
    if term.other_namespaces.empty:
        return None, term.selector
    if term.other_namespaces.nothing:
        return term.namespaces, term.selector
    return term.namespaces | namespaces_like.select(term.other_namespaces), term.selector


class NamespaceFinder:
    """Finds namespaces by label selector."""

    def __init__(self) -> None:
        self._labels: dict[str, Mapping[str, str]] = {}
        self._selected: dict[Selector, frozenset[str]] = {}
        self.version = 0

    def set(self, name: str, labels: Mapping[str, str] | None) -> None:
        """Update a namespace's labels; None removes the namespace."""
        if labels is None:
            self._labels.pop(name, None)
        else:
            self._labels[name] = labels
        self._selected.clear()
        self.version += 1

    def labels_of(self, name: str) -> Mapping[str, str]:
        return self._labels.get(name, {})

    def select(self, selector: Selector) -> frozenset[str]:
        found = self._selected.get(selector)
        if found is None:
            found = self._selected[selector] = frozenset(
                name for name, labels in self._labels.items() if selector.matches(labels)
            )
        return found
