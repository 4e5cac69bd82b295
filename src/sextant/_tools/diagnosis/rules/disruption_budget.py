"""A PodDisruptionBudget allows no eviction, which blocks the draining of a node."""

from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import is_live, status_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import listing


def check(snapshot: Snapshot) -> Iterator[Finding]:
    cordoned = {meta.name(node) for node in snapshot.all("Node") if node["spec"].get("unschedulable")}
    for budget in snapshot.all("PodDisruptionBudget"):
        ref = ObjectRef.of(budget)
        status = status_of(budget)
        if status.get("disruptionsAllowed") or not status.get("expectedPods"):
            continue
        pods = snapshot.select_pods(ref.namespace, selector_from_label_selector(budget["spec"].get("selector")))
        nodes = sorted(cordoned & {pod["spec"].get("nodeName") for pod in pods if is_live(pod)})
        counts = (
            f"{status.get('currentHealthy', 0)} pods are healthy, and it requires {status.get('desiredHealthy', 0)}"
        )
        yield Finding(
            ref,
            f"it allows no eviction, so {f'node {listing(nodes)}' if nodes else 'their nodes'} cannot be drained",
            "Run more replicas, or relax minAvailable or maxUnavailable.",
            (Evidence("status", counts, ref),),
            tuple(ObjectRef("Node", "", name) for name in nodes),
            "warning" if nodes else "info",
        )
