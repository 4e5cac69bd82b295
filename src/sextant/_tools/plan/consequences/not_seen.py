"""What could not be read from the source, grouped by the conclusions that depend on it."""

from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import NAMESPACES, NODES
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import required_references
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan import gaps
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.caveats import Caveat
from sextant._tools.plan.consequences.transition import Transition
from sextant._tools.plan.model import Snapshot
from sextant._tools.plan.report import NOT_COPIED, Unchecked, Unseen

_CONCLUSIONS = {
    gaps.SCHEDULING: "nodes",
    "missing Secrets and keys": "secrets",
    "missing ConfigMaps and ServiceAccounts": "configmaps serviceaccounts",
    gaps.VOLUME_BINDING: "persistentvolumes persistentvolumeclaims storageclasses",
    gaps.CLASSES_AND_PREEMPTION: "priorityclasses runtimeclasses",
    gaps.SCHEMAS: "customresourcedefinitions",
    "admission policies": "validatingadmissionpolicies validatingadmissionpolicybindings",
    "webhooks": "validatingwebhookconfigurations mutatingwebhookconfigurations",
    "Pod Security": "namespaces",
    "quotas and limit ranges": "resourcequotas limitranges",
    "disruption budgets": "poddisruptionbudgets",
    "restarts": "pods deployments replicasets statefulsets daemonsets controllerrevisions",
    gaps.LOST_ENDPOINTS: "services endpointslices ingresses httproutes",
}
_BY_RESOURCE = {plural: conclusion for conclusion, plurals in _CONCLUSIONS.items() for plural in plurals.split()}
_OTHER = "changes to such objects"
_ROOM = "how much room the nodes have left"
_CUSTOM = "a custom resource"
_NEEDED_FOR = {
    gaps.SCHEDULING: {"Pod"},
    _ROOM: {"Pod"},
    "missing Secrets and keys": {"Secret"},
    "missing ConfigMaps and ServiceAccounts": {"ConfigMap", "ServiceAccount"},
    gaps.VOLUME_BINDING: {"PersistentVolumeClaim"},
    gaps.CLASSES_AND_PREEMPTION: {"PriorityClass", "RuntimeClass"},
    gaps.SCHEMAS: {_CUSTOM},
    "Pod Security": {"Pod", "CronJob"},
    "disruption budgets": {"Node"},
    _OTHER: set(),  # a write to one is named by itself
}
"""The kinds that a change must involve for a conclusion to matter. The other conclusions matter to every write."""
_NAMED_BY_PODS = {
    "serviceAccountName": "ServiceAccount",
    "priorityClassName": "PriorityClass",
    "runtimeClassName": "RuntimeClass",
}


def is_repetition(caveat: Caveat, snapshot: Snapshot) -> bool:
    """Whether a caveat of the copy says no more than ``not_seen`` does."""
    return caveat.unread is not None and not snapshot.has_seen(caveat.unread)


def needed_but_unseen(transition: Transition) -> Iterator[Unchecked]:
    """Yield the conclusions about this change that depend on something that could not be read."""
    involved = set(_involved(transition))
    for unseen in not_seen(transition.source):
        kinds = {kind for kind, where in involved if not unseen.namespaces or where in ("", *unseen.namespaces)}
        if unseen.reason != NOT_COPIED and kinds & _NEEDED_FOR.get(unseen.affects, kinds):
            names = listing(name.partition(".")[0] for name in unseen.resources)
            scope = f" in {listing(unseen.namespaces, 3)}" if unseen.namespaces else ""
            yield Unchecked(unseen.affects, f"{names}{scope} could not be read ({unseen.reason})")


def _involved(transition: Transition) -> Iterator[tuple[str, str]]:
    """Yield the kind and namespace of what the change writes, of its new pods, and of what their specs refer to."""
    yield from ((_CUSTOM if is_custom(ref.group) else ref.kind, ref.namespace) for ref in transition.touched)
    new_pods = (update for update in transition.net.values() if update.latest["kind"] == "Pod" and not update.old)
    for old, new, obj in (*transition.written, *new_pods):
        ref = ObjectRef.of(obj)
        template = pod_template(new or {})
        if not template or template == pod_template(old or {}) or is_custom(ref.group):
            continue
        references = required_references({"metadata": obj["metadata"], "spec": template["spec"]})
        kinds = [ref.kind, *(reference.target.kind for reference in references)]
        kinds += (kind for field, kind in _NAMED_BY_PODS.items() if template["spec"].get(field))
        yield from ((kind, ref.namespace) for kind in kinds)


def not_seen(snapshot: Snapshot) -> Iterator[Unseen]:
    if snapshot.namespaces is not None:
        others = sorted(set(map(meta.name, snapshot.of(NAMESPACES))) - set(snapshot.namespaces))
        yield Unseen(("*",), tuple(others), NOT_COPIED, "effects on other namespaces")
    if snapshot.other_pods is None and snapshot.has_seen(NODES):
        yield Unseen(("pods",), (), "those of other namespaces", _ROOM)
    has_labels = snapshot.namespaces and set(snapshot.namespaces) <= set(map(meta.name, snapshot.of(NAMESPACES)))
    relevant = (gap for gap in snapshot.gaps if not (has_labels and gap.resource == "namespaces"))
    grouped = group((_BY_RESOURCE.get(gap.resource.partition(".")[0], _OTHER), gap) for gap in relevant)
    for conclusion in (*_CONCLUSIONS, _OTHER):
        # an API that is down has a line of its own
        by_api = group(
            (gap.resource if gap.resource.startswith("*") else "", gap) for gap in grouped.get(conclusion, ())
        )
        for alike in by_api.values():
            namespaces = {gap.namespace for gap in alike}
            where = () if "" in namespaces else tuple(sorted(namespaces))
            resources = tuple(sorted({gap.resource for gap in alike}))
            yield Unseen(resources, where, listing(sorted(gap.reason for gap in alike), 2), conclusion)
