"""References between built-in objects that the API server does not check, and that fail only later or in silence."""

import re
from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import declared_ports
from sextant._tools.diagnosis.services import selected_workloads
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm, next_pods

_NAMES_SECRET = re.compile(r"(?i)/.*secret(-?name)?$")
_SECRET_NAME = re.compile(r"(?:([a-z\d-]+)/)?([a-z\d.-]+)")


def check(comparison: Comparison) -> Iterator[Harm]:
    for find in (_governing_services, _protocols, _doubled_budgets, _annotated_secrets, _doubled_defaults):
        yield from comparison.newly(find)
    for revision in (one for one in comparison.revisions if one.old):
        had, has = (pod["spec"].get("readinessGates") or () for pod in (revision.old or {}, revision.new))
        if gates := [gate["conditionType"] for gate in has if gate not in had]:
            yield harm("pods", revision.ref, f"its pods become ready only if a controller sets {listing(gates)}")


def _governing_services(state: State) -> Iterator[Harm]:
    """Yield a harm for each StatefulSet of several replicas whose ``serviceName`` does not exist.

    The pods of a StatefulSet have names in DNS only below a headless Service of that name.
    """
    for obj in state.all("StatefulSet"):
        ref = ObjectRef.of(obj)
        name = obj["spec"].get("serviceName")
        if name and obj["spec"].get("replicas", 1) > 1 and state.lacks("Service", ref.namespace, name):
            yield harm("connection", ref, f"its serviceName {name} does not exist, so its pods have no names in DNS")


def _protocols(state: State) -> Iterator[Harm]:
    """Yield the ports of Services that their pods have only for another protocol."""
    for service in state.all("Service"):
        ports = [port for obj in selected_workloads(state, service) for port in declared_ports(template_of(obj))]
        if not ports:
            continue
        for port in service["spec"].get("ports") or ():
            target = port.get("targetPort", port["port"])
            protocol = port.get("protocol", "TCP")
            offered = {one.get("protocol", "TCP") for one in ports if target in (one.get("name"), one["containerPort"])}
            if offered and protocol not in offered:
                others = listing(sorted(offered))
                message = f"its port {port['port']} is {protocol}, but its pods' port {target} is {others}"
                yield harm("endpoints", ObjectRef.of(service), message)


def _doubled_budgets(state: State) -> Iterator[Harm]:
    """Yield a harm for each workload whose pods several PodDisruptionBudgets select.

    The API server refuses to evict a pod that has more than one budget. Only ``matchLabels`` is evaluated.
    """
    for ref, pod in state.derived(next_pods).items():
        budgets = [
            ObjectRef.of(budget)
            for budget in state.in_namespace("PodDisruptionBudget", ref.namespace)
            if (selector := budget["spec"].get("selector")) is not None and not selector.get("matchExpressions")
            if (selector.get("matchLabels") or {}).items() <= meta.labels(pod).items()
        ]
        if len(budgets) > 1:
            yield harm(
                "budget", ref, "its pods have several budgets, so no drain can evict them", listing(sorted(budgets))
            )


def _annotated_secrets(state: State) -> Iterator[Harm]:
    """Yield the Secrets that the annotations of an Ingress name, as NAME or NAMESPACE/NAME, and that do not exist."""
    for ingress in state.all("Ingress"):
        for key, value in meta.annotations(ingress).items():
            named = _SECRET_NAME.fullmatch(value) if _NAMES_SECRET.search(key) else None
            if named and state.lacks("Secret", named[1] or meta.namespace(ingress), named[2]):
                yield harm("route", ObjectRef.of(ingress), f"the Secret that its annotation {key} names does not exist")


def _doubled_defaults(state: State) -> Iterator[Harm]:
    classes = (obj for kind in ("StorageClass", "IngressClass") for obj in state.all(kind))
    defaults = group(
        (obj["kind"], ObjectRef.of(obj))
        for obj in classes
        if meta.annotations(obj).get(f"{obj['kind'].lower()}.kubernetes.io/is-default-class") == "true"
    )
    for kind, refs in defaults.items():
        if len(refs) > 1:
            yield harm("setting", max(refs), f"several {kind}es are the default: {listing(sorted(refs))}")
