"""A Service has no endpoints because it selects no pods."""

import re
from collections.abc import Iterator
from dataclasses import replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.apps import written_services
from sextant._tools.diagnosis.calls import Resolver, called_services, failing_callers, is_working
from sextant._tools.diagnosis.changes import deletions, subject_of
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef, Severity
from sextant._tools.diagnosis.pods import replica_groups, workload
from sextant._tools.diagnosis.services import (
    backends,
    is_exposed,
    selected_workloads,
    selector_of,
    template_labels,
    templates_by_label,
)
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import closest, kubectl, label_text, listing

_MAX_CANDIDATES = 50
_CONTROL_PLANE = frozenset({"etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"})
_VARIANT = re.compile(r"(?i)role|track|slot|colou?r|version|active|pod-name")
"""The labels that pick some of an application's pods, such as replicas or a canary, of which there may be none."""


def check(snapshot: Snapshot) -> Iterator[Finding]:
    """Report Services without endpoints. An idle one counts if a client fails, or names it and may miss it."""
    for finding in _without_endpoints(snapshot):
        if callers := snapshot.derived(failing_callers).get(finding.object):
            clients = (pod for call, _ in callers for pod in call.affected)
            evidence = (*finding.evidence, *callers[0][1])
            yield replace(finding, severity="error", evidence=evidence, affected=(*finding.affected, *clients))
        elif named := snapshot.derived(_callers).get(finding.object):
            is_missed = _was_scaled(snapshot, finding) or not snapshot.derived(_working).issuperset(named)
            severity: Severity = "warning" if is_missed and finding.severity == "info" else finding.severity
            need = "seems to work without it" if severity == "info" else "probably cannot work without it"
            use = f"it is named by {listing(named)}, which {need}"
            yield replace(finding, severity=severity, evidence=(*finding.evidence, Evidence("spec", use)))
        else:
            yield finding


def _callers(snapshot: Snapshot) -> dict[ObjectRef, list[ObjectRef]]:
    pods = (pods[0] for pods in snapshot.derived(replica_groups))
    return group((service, workload(snapshot, pod)) for pod in pods for service in called_services(snapshot, pod))


def _was_scaled(snapshot: Snapshot, finding: Finding) -> bool:
    """Whether the recent changes have one to the replicas of the workload that the finding cites."""
    cited = {evidence.object for evidence in finding.evidence}
    edits = (one for one in snapshot.changes or () if subject_of(one) in cited)
    return any(field.path == "spec.replicas" and field.old for one in edits for field in one.fields)


def _working(snapshot: Snapshot) -> set[ObjectRef]:
    return {workload(snapshot, pods[0]) for pods in snapshot.derived(replica_groups) if is_working(snapshot, pods[0])}


def _without_endpoints(snapshot: Snapshot) -> Iterator[Finding]:
    """Yield a finding for each Service that leads nowhere."""
    resolver = Resolver(snapshot)
    for service in written_services(snapshot):
        has_read_pods = snapshot.has_read("Pod", ObjectRef.of(service).namespace)
        if not has_read_pods or meta.deletion_timestamp(service) or backends(snapshot, service):
            continue
        if service["spec"].get("externalName"):
            yield from _dangling_alias(snapshot, service, resolver)
        elif not selector_of(service):
            yield from _without_slice(snapshot, service)
        elif workloads := selected_workloads(snapshot, service):
            yield from _scaled_to_zero(service, workloads)
        else:
            yield _deleted(snapshot, service) or _hidden_component(service) or _mismatch(snapshot, service)


def _dangling_alias(snapshot: Snapshot, service: JSONObject, resolver: Resolver) -> Iterator[Finding]:
    ref = ObjectRef.of(service)
    alias = service["spec"]["externalName"]
    target = resolver.resolve(alias.rstrip("."), ref.namespace)[0] if ".svc" in alias else None
    if target and snapshot.lacks("Service", target.namespace, target.name):
        yield Finding(ref, f"its externalName {alias} names a Service that does not exist", "Correct externalName.")


def _without_slice(snapshot: Snapshot, service: JSONObject) -> Iterator[Finding]:
    """Report a Service without a selector for which nobody has written endpoints."""
    ref = ObjectRef.of(service)
    is_known = snapshot.has_read("EndpointSlice", ref.namespace) and ref.name != "kubernetes"
    has_endpoints = (ref.namespace, ref.name) in snapshot.derived(_with_endpoints)
    if is_known and not has_endpoints and snapshot.age_of(service) > 5:
        cause = "the Service has no endpoints: it has neither a selector nor an EndpointSlice"
        step = f"Add a selector, or an EndpointSlice labelled kubernetes.io/service-name={ref.name}."
        yield Finding(ref, cause, step, severity="warning" if is_exposed(snapshot, service) else "info")


def _with_endpoints(snapshot: Snapshot) -> set[tuple[str, str | None]]:
    """Return the namespace and the name of each Service that has an EndpointSlice with endpoints."""
    slices = (found for found in snapshot.all("EndpointSlice") if found.get("endpoints"))
    return {(meta.namespace(found), meta.labels(found).get("kubernetes.io/service-name")) for found in slices}


def _scaled_to_zero(service: JSONObject, workloads: list[JSONObject]) -> Iterator[Finding]:
    if all(found["spec"].get("replicas") == 0 for found in workloads):
        idle = ObjectRef.of(workloads[0])
        cause = f"the Service has no endpoints: {idle} is scaled to 0 replicas"
        evidence = (Evidence("spec", f"{idle} has replicas: 0", idle),)
        yield Finding(ObjectRef.of(service), cause, kubectl("scale", idle, "--replicas=1"), evidence, severity="info")


def _hidden_component(service: JSONObject) -> Finding | None:
    """Return a note for a monitoring chart's Service in front of a part of Kubernetes that runs in no pod."""
    if meta.namespace(service) != "kube-system" or _CONTROL_PLANE.isdisjoint(selector_of(service).values()):
        return None
    cause = f"no pod has the labels {label_text(selector_of(service))}, as is usual with a managed control plane"
    return Finding(ObjectRef.of(service), cause, "Turn off the scraping of that component.", severity="info")


def _deleted(snapshot: Snapshot, service: JSONObject) -> Finding | None:
    """Report the deletion of a workload that has the Service's name, or a value of its selector as its name."""
    ref = ObjectRef.of(service)
    kinds = ("Deployment", "StatefulSet", "DaemonSet")
    for gone in deletions(snapshot, ref.namespace, *kinds):
        is_replaced = any(snapshot.get(kind, ref.namespace, gone.name) for kind in kinds)
        if gone.name in (ref.name, *selector_of(service).values()) and not is_replaced:
            cause = f"the Service has no endpoints: {gone} was deleted"
            step = f"Create {gone} again, or delete the Service if nothing needs it."
            evidence = Evidence("spec", f"its selector {label_text(selector_of(service))} matches no pod", gone)
            return Finding(ref, cause, step, (evidence,), severity="warning")
    return None


def _by_namespace(snapshot: Snapshot) -> dict[str, list[JSONObject]]:
    index = snapshot.derived(templates_by_label)
    distinct = {ObjectRef.of(obj): obj for objects in index.values() for obj in objects}
    return group((ref.namespace, obj) for ref, obj in distinct.items())


def _likeness(service: JSONObject, obj: JSONObject) -> int:
    """Score how likely it is that the Service was meant for this workload."""
    labels = template_labels(obj)
    score = 0
    for key, value in selector_of(service).items():
        score += (
            3 if labels.get(key) == value else 2 * (value in labels.values() or bool(closest(value, labels.values())))
        )
        score += 3 * (meta.labels(obj).get(key) == value)
    return score + 2 * (meta.name(obj) == meta.name(service) or bool(closest(meta.name(service), [meta.name(obj)])))


def _mismatch(snapshot: Snapshot, service: JSONObject) -> Finding:
    ref = ObjectRef.of(service)
    selector = label_text(selector_of(service))
    cause = f"the Service has no endpoints: its selector {selector} matches no pod"
    clients = {one for one in snapshot.derived(_callers).get(ref, ()) if not ref.name.startswith(one.name)}
    local = [obj for obj in snapshot.derived(_by_namespace).get(ref.namespace, []) if ObjectRef.of(obj) not in clients]
    namesake = snapshot.get("Deployment", ref.namespace, ref.name)
    candidates = [*filter(None, [namesake]), *local[:_MAX_CANDIDATES]]
    meant = max(candidates, key=lambda obj: _likeness(service, obj), default=None)
    is_spare = bool(local) and snapshot.derived(_served).issuperset(map(ObjectRef.of, local))
    if meant and (_likeness(service, meant) or (len(local) == 1 and not is_spare)):
        owner = ObjectRef.of(meant)
        evidence = Evidence("spec", f"the pods of {owner} have the labels {label_text(template_labels(meant))}", owner)
        step = f"If it is meant for {owner}, make the selector match those labels: {kubectl('edit', ref)}"
        is_for_role = owner in snapshot.derived(_served) and any(map(_VARIANT.search, selector_of(service)))
        if is_for_role and not is_exposed(snapshot, service):
            return Finding(ref, cause, step, (evidence,), severity="info")
        return Finding(ref, cause, step, (evidence,), (owner,))
    for namespace in list(snapshot.derived(_by_namespace))[:_MAX_CANDIDATES]:
        if snapshot.get("Service", namespace, ref.name):  # the workloads there belong to that one
            continue
        for other in map(ObjectRef.of, selected_workloads(snapshot, service, namespace)):
            evidence = Evidence("spec", f"{other} matches, but is in namespace {namespace}", other)
            step = "If those pods are meant, create the Service in their namespace. Otherwise deploy its pods here."
            return Finding(ref, cause, step, (evidence,))
    step = "Deploy its pods in this namespace, correct the selector, or delete the Service."
    return Finding(ref, cause, step, severity="info" if is_spare and not is_exposed(snapshot, service) else "warning")


def _served(snapshot: Snapshot) -> set[ObjectRef]:
    """Return the workloads that some Service selects."""
    return {ObjectRef.of(obj) for service in snapshot.all("Service") for obj in selected_workloads(snapshot, service)}
