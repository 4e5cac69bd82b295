"""What could not be read from the source, grouped by the conclusions that depend on it."""

from collections.abc import Iterator

from sextant._diagnosis.snapshot import group
from sextant._diagnosis.wording import listing
from sextant.apimachinery import meta
from sextant.client.resources import CUSTOMRESOURCEDEFINITIONS, NAMESPACES, NODES, PERSISTENTVOLUMES
from sextant.plan.model import Snapshot
from sextant.plan.report import NOT_COPIED, Unseen

_CONCLUSIONS = {
    "scheduling": "nodes",
    "missing Secrets and keys": "secrets",
    "missing ConfigMaps and ServiceAccounts": "configmaps serviceaccounts",
    "volume binding": "persistentvolumes persistentvolumeclaims storageclasses",
    "pods' classes and preemption": "priorityclasses runtimeclasses",
    "custom resources' schemas": "customresourcedefinitions",
    "admission policies": "validatingadmissionpolicies validatingadmissionpolicybindings",
    "webhooks": "validatingwebhookconfigurations mutatingwebhookconfigurations",
    "Pod Security": "namespaces",
    "quotas and limit ranges": "resourcequotas limitranges",
    "disruption budgets": "poddisruptionbudgets",
    "restarts": "pods deployments replicasets statefulsets daemonsets controllerrevisions",
    "lost endpoints": "services endpointslices ingresses httproutes",
}
_BY_RESOURCE = {plural: conclusion for conclusion, plurals in _CONCLUSIONS.items() for plural in plurals.split()}
_OTHER = "changes to such objects"
_REPETITIONS = {
    "Nodes could not be read": NODES,
    "PersistentVolumes could not be read": PERSISTENTVOLUMES,
    "The schema of": CUSTOMRESOURCEDEFINITIONS,
}


def is_repetition(caveat: str, snapshot: Snapshot) -> bool:
    """Whether a caveat of the copy says no more than ``not_seen`` does."""
    return any(caveat.startswith(start) and not snapshot.has_seen(resource) for start, resource in _REPETITIONS.items())


def not_seen(snapshot: Snapshot) -> Iterator[Unseen]:
    if snapshot.namespaces is not None:
        others = sorted(set(map(meta.name, snapshot.of(NAMESPACES))) - set(snapshot.namespaces))
        yield Unseen(("*",), tuple(others), NOT_COPIED, "effects on other namespaces")
    if snapshot.other_pods is None and snapshot.has_seen(NODES):
        yield Unseen(("pods",), (), "those of other namespaces", "how much room the nodes have left")
    has_labels = snapshot.namespaces and set(snapshot.namespaces) <= set(map(meta.name, snapshot.of(NAMESPACES)))
    relevant = (gap for gap in snapshot.gaps if not (has_labels and gap.resource == "namespaces"))
    grouped = group((_BY_RESOURCE.get(gap.resource.partition(".")[0], _OTHER), gap) for gap in relevant)
    for conclusion in (*_CONCLUSIONS, _OTHER):
        # an API that is down has a line of its own
        by_api = group(
            (gap.resource if gap.resource.startswith("*") else "", gap) for gap in grouped.get(conclusion, ())
        )
        for gaps in by_api.values():
            namespaces = {gap.namespace for gap in gaps}
            where = () if "" in namespaces else tuple(sorted(namespaces))
            resources = tuple(sorted({gap.resource for gap in gaps}))
            yield Unseen(resources, where, listing(sorted(gap.reason for gap in gaps), 2), conclusion)
