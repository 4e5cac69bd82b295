"""Parsed, comparable forms of node selectors, tolerations, affinity terms and spread constraints.

Upstream: k8s.io/component-helpers/scheduling/corev1 and pkg/scheduler/framework (AffinityTerm).
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.labels import (
    NOTHING,
    Requirement,
    Selector,
    SelectorError,
    selector_from_label_selector,
)

HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
_OPERATORS = {"In": "in", "NotIn": "notin", "Exists": "exists", "DoesNotExist": "!", "Gt": "gt", "Lt": "lt"}

type Taint = tuple[str, str, str]
"""A taint as (key, value, effect)."""


# ---------------------------------------------------------------------------------------------------------------- nodes
class NodeTerm(NamedTuple):
    """A parsed node selector term, whose requirements must all hold.

    ``fields`` are matched against the node's name. An empty term matches no node.
    """

    labels: tuple[Requirement, ...]
    fields: tuple[Requirement, ...]

    def matches(self, labels: Mapping[str, str], node_name: str) -> bool:
        if not self.labels and not self.fields:
            return False
        named = {"metadata.name": node_name}
        return all(label.matches(labels) for label in self.labels) and all(
            field.matches(named) for field in self.fields
        )


def node_term(term: JSONMapping) -> NodeTerm:
    labels = tuple(_requirement(match_expression) for match_expression in term.get("matchExpressions") or ())
    return NodeTerm(labels, tuple(_requirement(match_field) for match_field in term.get("matchFields") or ()))


def node_terms(selector: JSONMapping | None) -> tuple[NodeTerm, ...] | None:
    """Return the terms of a node selector, of which one must match; None for no selector."""
    return None if selector is None else tuple(map(node_term, selector.get("nodeSelectorTerms") or ()))


def _requirement(expression: JSONMapping) -> Requirement:
    if expression["operator"] not in _OPERATORS:
        return Requirement(expression["key"], "in", ())
    values = tuple(sorted(expression.get("values") or ()))
    return Requirement(expression["key"], _OPERATORS[expression["operator"]], values)


# --------------------------------------------------------------------------------------------------------------- taints
def tolerates(tolerations: Sequence[JSONMapping], taint: Taint) -> bool:
    """Whether any toleration covers ``taint``."""
    key, value, effect = taint
    return any(
        (toleration.get("effect") or effect) == effect
        and (toleration.get("key") or key) == key
        and (
            toleration.get("operator") == "Exists"
            or (bool(toleration.get("key")) and (toleration.get("value") or "") == value)
        )
        for toleration in tolerations
    )


# ----------------------------------------------------------------------------------------------------------- other pods
class PodTerm(NamedTuple):
    """Selects pods by namespace and labels. ``other_namespaces`` is the namespace selector."""

    namespaces: frozenset[str]
    other_namespaces: Selector
    selector: Selector

    def matches(self, namespace: str, namespace_labels: Mapping[str, str], labels: Mapping[str, str]) -> bool:
        is_there = namespace in self.namespaces or self.other_namespaces.matches(namespace_labels)
        return is_there and self.selector.matches(labels)


class AffinityTerm(NamedTuple):
    """A pod affinity or anti-affinity term: the selected ``pods`` and the ``topology_key``."""

    topology_key: str
    pods: PodTerm
    weight: int = 0


def affinity_terms(terms: Iterable[JSONMapping] | None, namespace: str) -> tuple[AffinityTerm, ...]:
    return tuple(_affinity_term(term, namespace) for term in terms or ())


def weighted_terms(terms: Iterable[JSONMapping] | None, namespace: str) -> tuple[AffinityTerm, ...]:
    return tuple(
        _affinity_term(term["podAffinityTerm"], namespace)._replace(weight=int(term["weight"])) for term in terms or ()
    )


def _affinity_term(term: JSONMapping, namespace: str) -> AffinityTerm:
    named, by_labels = term.get("namespaces") or (), term.get("namespaceSelector")
    namespaces = frozenset(named) if named or by_labels is not None else frozenset({namespace})
    pods = PodTerm(namespaces, label_selector(by_labels), label_selector(term.get("labelSelector")))
    return AffinityTerm(term["topologyKey"], pods)


def label_selector(document: JSONMapping | None) -> Selector:
    """Parse a stored object's LabelSelector. An invalid selector matches nothing."""
    try:
        return selector_from_label_selector(None if document is None else dict(document))
    except SelectorError:
        return NOTHING


class SpreadConstraint(NamedTuple):
    """A topology spread constraint: the allowed skew of ``selector``'s pods across ``topology_key`` domains."""

    max_skew: int
    topology_key: str
    selector: Selector
    min_domains: int = 1
    is_hard: bool = True
    honors_affinity: bool = True
    honors_taints: bool = False


def spread_constraint(document: JSONMapping, labels: Mapping[str, str]) -> SpreadConstraint:
    """Parse a topology spread constraint of a pod with ``labels``.

    ``matchLabelKeys`` narrows the selector to pods with the same values for those keys.
    """
    selector = label_selector(document.get("labelSelector"))
    same = [Requirement(key, "=", (labels[key],)) for key in document.get("matchLabelKeys") or () if key in labels]
    if same and not selector.nothing:
        selector = Selector((*same, *selector.requirements))
    return SpreadConstraint(
        max_skew=int(document["maxSkew"]),
        topology_key=document["topologyKey"],
        selector=selector,
        min_domains=int(document.get("minDomains") or 1),
        is_hard=document.get("whenUnsatisfiable") != "ScheduleAnyway",
        honors_affinity=document.get("nodeAffinityPolicy") != "Ignore",
        honors_taints=document.get("nodeTaintsPolicy") == "Honor",
    )
