"""Scheduling invariants, checked on API objects independently of the scheduler's code.

It reads the requests of regular containers, and affinity terms that stay within the pod's namespace.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.apimachinery.meta import key_of, labels
from sextant._shared.kube.apimachinery.node_affinity import fits_node
from sextant._shared.kube.apimachinery.quantity import Quantity

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"

Placed = Sequence[tuple[JSONObject, JSONObject]]
"""Scheduled pods, as pairs of a pod and its node."""


def violations(nodes: Iterable[JSONObject], pods: Iterable[JSONObject], *, undisturbed: bool = True) -> list[str]:
    """Return a message for each scheduling invariant that the pods' placement violates.

    Affinity and topology spread are checked only if ``undisturbed``: all nodes existed before the pods, and nothing was
    deleted.
    """
    by_name = {key_of(node): node for node in nodes}
    placed = [(pod, node) for pod in pods if (node := by_name.get(pod["spec"].get("nodeName")))]
    found = [*_overfull(placed), *_port_clashes(placed), *_misplaced(placed), *_too_near(placed)]
    return [*found, *_too_far(placed), *_skewed(placed, by_name.values())] if undisturbed else found


def _overfull(placed: Placed) -> Iterator[str]:
    used: Counter[tuple[str, str]] = Counter()
    for pod, node in placed:
        requests = (
            pair
            for container in pod["spec"]["containers"]
            for pair in container.get("resources", {}).get("requests", {}).items()
        )
        for resource, quantity in (("pods", "1"), *requests):
            used[key_of(node), resource] += Quantity.parse(quantity).milli_value()
            if (
                used[key_of(node), resource]
                > Quantity.parse(node["status"]["allocatable"].get(resource, "0")).milli_value()
            ):
                yield f"node {key_of(node)} is above its capacity of {resource}"


def _port_clashes(placed: Placed) -> Iterator[str]:
    held: defaultdict[tuple[str, str, int], set[str]] = defaultdict(set)
    for pod, node in placed:
        for port in (
            port
            for container in pod["spec"]["containers"]
            for port in container.get("ports", ())
            if port.get("hostPort")
        ):
            address, others = port.get("hostIP", ""), held[key_of(node), port.get("protocol", "TCP"), port["hostPort"]]
            if address in others or (others and {"", "0.0.0.0"} & {address, *others}):  # noqa: S104 - nothing is bound
                yield f"port {port['hostPort']} of node {key_of(node)} is held twice"
            others.add(address)


def _misplaced(placed: Placed) -> Iterator[str]:
    for pod, node in placed:
        if not fits_node(pod["spec"], node):
            yield f"pod {key_of(pod)} is on {key_of(node)}, which it does not select"


def _too_near(placed: Placed) -> Iterator[str]:
    for pod, domain, _, counts, itself in _with_counts(placed, partial(_terms, "podAntiAffinity")):
        if counts[domain] > itself:
            yield f"pod {key_of(pod)} breaks its anti-affinity in {domain}"


def _too_far(placed: Placed) -> Iterator[str]:
    for pod, domain, _, counts, itself in _with_counts(placed, partial(_terms, "podAffinity")):
        is_first = itself and len(counts) == 1
        if counts[domain] <= itself and not is_first:
            yield f"pod {key_of(pod)} breaks its affinity in {domain}"


def _skewed(placed: Placed, nodes: Collection[JSONObject]) -> Iterator[str]:
    checked = set()
    for pod, _, rule, counts, _ in _with_counts(placed, lambda spec: spec.get("topologySpreadConstraints", ())):
        if rule["whenUnsatisfiable"] == "DoNotSchedule" and id(counts) not in checked:
            checked.add(id(counts))
            domains = {_domain(node, rule) for node in nodes if fits_node(pod["spec"], node)} - {None}
            sizes = [counts[domain] for domain in domains] or [0]
            if max(sizes) - min(sizes) > rule["maxSkew"]:
                yield f"pods like {key_of(pod)} have a skew of {max(sizes) - min(sizes)} over {rule['topologyKey']}"


def _with_counts(
    placed: Placed, rules_of: Callable[[JSONObject], Iterable[JSONObject]]
) -> Iterator[tuple[JSONObject, str | None, JSONObject, Counter[str | None], bool]]:
    """Count the matching pods per topology domain, for each affinity or spread rule of each scheduled pod.

    ``placed`` pairs each pod with its node, and ``rules_of`` returns the rules in a pod spec. Yields the pod, its
    domain, the rule, the counts, and whether the pod itself matches the rule.
    """
    counted: dict[Hashable, Counter[str | None]] = {}
    for pod, node in placed:
        for rule in rules_of(pod["spec"]):
            namespace, selector = pod["metadata"]["namespace"], selector_from_label_selector(rule.get("labelSelector"))
            key = namespace, selector, rule["topologyKey"]
            if key not in counted:
                counted[key] = Counter(
                    _domain(there, rule)
                    for other, there in placed
                    if other["metadata"]["namespace"] == namespace and selector.matches(labels(other))
                )
                del counted[key][None]
            yield pod, _domain(node, rule), rule, counted[key], selector.matches(labels(pod))


def _domain(node: JSONObject, rule: JSONObject) -> str | None:
    return labels(node).get(rule["topologyKey"])


def _terms(kind: str, spec: JSONObject) -> Iterable[JSONObject]:
    return spec.get("affinity", {}).get(kind, {}).get(_REQUIRED) or ()
