"""Reports the objects that a change deletes, and the data that is lost with them.

Claims, volumes and custom resources may stand for data, so their deletion is a problem.
"""

import re
from collections.abc import Collection, Iterable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.known_images import known_image
from sextant._tools.diagnosis.pods import containers, is_live, references
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.changes.argo_hooks import HOOK
from sextant._tools.plan.consequences.not_run import is_configuration
from sextant._tools.plan.consequences.transition import REPLICATED_KINDS, ROUTE_GROUPS, Transition, owner_of, remaining
from sextant._tools.plan.made_secrets import made_secret
from sextant._tools.plan.model import Snapshot
from sextant._tools.plan.report import Entry, Report
from sextant._tools.plan.skipped import is_computed

_CLAIM = "PersistentVolumeClaim"
_NOTABLE = (*REPLICATED_KINDS, "CronJob", "Service", "Ingress", "Secret", "ConfigMap")
_TRAEFIK_GROUPS = ("traefik.io", "traefik.containo.us")
_TRAEFIK_SETTINGS = ("Middleware", "MiddlewareTCP", "ServersTransport", "TraefikService")


def check(transition: Transition, report: Report) -> None:
    """Add the deleted claims, volumes and custom resources, and the contents of deleted namespaces, to the report."""
    deleted = [
        (ObjectRef.of(old), old, new)
        for old, new, _ in transition.net.values()
        if old and not meta.deletion_timestamp(old) and (not new or meta.deletion_timestamp(new))
    ]
    claimed = {old["spec"].get("volumeName") for ref, old, _ in deleted if ref.kind == _CLAIM}
    removed_from = {
        ref.namespace for ref, old, _ in deleted if ref.kind in REPLICATED_KINDS and not meta.controller_of(old)
    }
    collateral = []
    for ref, old, new in deleted:
        owners = {owner["kind"] for owner in old["metadata"].get("ownerReferences") or ()}
        if owners & {"Pod", "ReplicaSet"}:  # such as an ephemeral volume, which is meant to go with its pod
            continue
        finalizers = meta.finalizers(new or (old if is_custom(ref.group) else {"metadata": {}}))
        held = (f"It waits for the finalizer {listing(finalizers)}.",) if finalizers else ()
        if ref.kind == _CLAIM:
            report.problems.append(Entry("deleted", ref, f"the claim is deleted{_fate(transition, old)}", held))
        elif ref.kind == "PersistentVolume" and ref.name not in claimed:
            report.problems.append(Entry("deleted", ref, "the volume is deleted", held))
        elif is_custom(ref.group) and ref not in transition.applied.followed:
            _report_custom_resource(transition, report, old, held, removed_from)
        elif ref.kind in _NOTABLE and not owners and ref not in transition.applied.written:
            collateral.append(ref)
    report.notes += _deleted_namespaces(transition, collateral)
    report.problems += _collected(transition)


def _deleted_namespaces(transition: Transition, collateral: list[ObjectRef]) -> Iterator[Entry]:
    """Yield a note for each deleted namespace that lists which of the ``collateral`` objects go with it."""
    by_namespace = group((ObjectRef("Namespace", "", ref.namespace), ref) for ref in collateral)
    for namespace, contents in by_namespace.items():
        if transition.applied.written.get(namespace) == "deleted":
            contents.sort(key=lambda ref: (_NOTABLE.index(ref.kind), ref))
            yield Entry("deleted", namespace, f"is deleted with {listing(contents)}")


def _report_custom_resource(
    transition: Transition, report: Report, old: JSONObject, held: tuple[str, ...], removed_from: Collection[str]
) -> None:
    """Report a deleted custom resource: as a problem, or as a note if it is unused or was made by something else.

    ``removed_from`` are the namespaces in which the change deletes a workload.
    """
    ref = ObjectRef.of(old)
    owners = old["metadata"].get("ownerReferences")
    is_hook = "helm.sh/hook" in meta.annotations(old) or HOOK in meta.annotations(old)
    if is_hook and remaining(transition.after, ref):  # each run creates it anew
        return
    goes_with_application = is_configuration(ref) and ref.namespace in removed_from
    is_abandoned = ref in transition.applied.abandoned
    is_unused = goes_with_application or is_abandoned or goes_with_its_users(transition, ref)
    is_derived = (owners and ref not in transition.applied.written) or "helm.sh/hook" in meta.annotations(old)
    entry = Entry("deleted", ref, "the custom resource is deleted", held)
    (report.notes if is_unused or is_derived else report.problems).append(entry)


def _collected(transition: Transition) -> Iterator[Entry]:
    """Yield the objects that the change gives owners which do not exist, as an export from another cluster does."""
    kinds = {(one.api_version, one.kind): one for one in transition.source.served}
    for old, new, obj in transition.written:
        ref = ObjectRef.of(obj)
        owners = meta.owner_references(obj)
        is_gone = not new or meta.deletion_timestamp(new)
        has_new_owners = owners and owners != meta.owner_references(old or {"metadata": {}})
        if not is_gone or not has_new_owners or transition.applied.written[ref] == "deleted":
            continue
        resources = [kinds.get((owner["apiVersion"], owner["kind"])) for owner in owners]
        if all(one and transition.source.has_seen(one, ref.namespace) for one in resources):
            names = listing(ObjectRef.named_by(owner, ref.namespace) for owner in owners)
            message = f"the garbage collector deletes it, since no {names} has the UID in its ownerReferences"
            yield Entry("deleted", ref, message)


def goes_with_its_users(transition: Transition, ref: ObjectRef) -> bool:
    """Whether a deleted custom resource acts only on the objects that name it, and none of these is left.

    A Secret that nothing has named may be found by its labels, so it must have had a user.
    """
    deleted = next((old for old, _, obj in transition.written if ObjectRef.of(obj) == ref), None)
    secret = made_secret(deleted) if deleted else None
    if secret and _has_all_users_of_secrets(transition.source, ref.namespace):
        name = secret.ref.name
        namespace = ref.namespace
    elif ref.group in _TRAEFIK_GROUPS and ref.kind in _TRAEFIK_SETTINGS and _has_all_routes(transition.source):
        name = ref.name
        namespace = ""
    else:
        return False
    pattern = re.compile(rf"(?<![\w.-])({re.escape(ref.namespace)}-)?{re.escape(name)}(?![\w-])")

    def is_user(obj: JSONObject | None) -> bool:
        if not obj or meta.controller_of(obj) or meta.deletion_timestamp(obj) or ObjectRef.of(obj) == ref:
            return False
        is_near = not namespace or meta.namespace(obj) in ("", namespace)
        settings = {key: value for key, value in obj.items() if key not in ("metadata", "status")}
        return is_near and obj["kind"] != "Event" and bool(pattern.search(f"{settings} {meta.annotations(obj)}"))

    copied = (obj for objects in transition.source.objects.values() for obj in objects)
    untouched = (obj for obj in copied if meta.uid(obj) not in transition.net)
    if secret and not any(is_user(update.old) for update in transition.written):
        return False
    return not any(map(is_user, (*untouched, *(update.new for update in transition.net.values()))))


def _has_all_users_of_secrets(source: Snapshot, namespace: str) -> bool:
    kinds = (one for one in source.served if one.namespaced and one.group_resource not in ("secrets", "services"))
    return all(source.has_seen(kind, namespace) or is_computed(source, kind) for kind in kinds)


def _has_all_routes(source: Snapshot) -> bool:
    routes = (one for one in source.served if one.kind == "Ingress" or one.group in (*_TRAEFIK_GROUPS, *ROUTE_GROUPS))
    unseen = {gap.resource for gap in source.gaps}
    return source.namespaces is None and not any({one.group_resource, f"*.{one.group}"} & unseen for one in routes)


def check_unused_claims(transition: Transition, report: Report) -> None:
    """Report the workloads that are deleted or name other claims, and so leave claims that no pod uses.

    That is a problem if the workload, or a successor with one of its images, starts on an empty claim instead.
    """
    after = transition.after
    if not after.all(_CLAIM):
        return
    pods = list(filter(is_live, after.all("Pod")))
    written = (new for _, new, _ in transition.written if new and _is_job_or_pod(ObjectRef.of(new)))
    future = [_pod_of(obj) for obj in (*after.all("CronJob"), *written) if not meta.deletion_timestamp(obj)]
    starts = [
        (pod, claim) for pod in (*pods, *future) for claim in _claims([pod]) if _is_empty(after.find(claim), transition)
    ]
    leaving = (*_left_by_replicas(transition, _claims(pods)), *_left_by_jobs_and_pods(transition, _claims(future)))
    for ref, claims in leaving:
        if left := sorted(claim.name for claim in claims if remaining(after, claim)):
            message = f"its data stays in claims that no pod uses any more: {listing(left)}"
            if fresh := sorted({claim.name for pod, claim in starts if _succeeds(transition, pod, ref)}):
                detail = f"Pods start on new, empty claims: {listing(fresh)}."
                report.problems.append(Entry("data", ref, message, (detail,)))
            else:
                report.notes.append(Entry("unused", ref, message))


def _succeeds(transition: Transition, pod: JSONObject, workload: ObjectRef) -> bool:
    """Whether ``pod`` is the workload's own, or takes over from it, as after a renaming."""
    if meta.namespace(pod) != workload.namespace:
        return False
    if remaining(transition.after, workload):
        return owner_of(transition.after, pod) == workload
    former = transition.before.find(workload)
    return former is not None and not _programs(_pod_of(former)).isdisjoint(_programs(pod))


def _programs(pod: JSONObject) -> set[str]:
    """Return what the pod's containers run. The images of one known database count as one program."""
    return {known_image(one.image_name).names or one.image_name for one in containers(pod) if not one.is_init}


def _pod_of(workload: JSONObject) -> JSONObject:
    """Return a workload with the spec of its pods in place of its own."""
    return workload | {"spec": template_of(workload)["spec"], "status": {}}


def _left_by_replicas(transition: Transition, used: set[ObjectRef]) -> Iterator[tuple[ObjectRef, set[ObjectRef]]]:
    for ref, turnover in transition.turnovers.items():
        if ref.kind in REPLICATED_KINDS and (old := remaining(transition.before, ref)):
            left = _claims(turnover.stopped.values()) - used
            if new := remaining(transition.after, ref):  # fewer replicas are meant to keep their claims
                left &= _named_claims([old]) - _named_claims([new])
            yield ref, left


def _left_by_jobs_and_pods(
    transition: Transition, awaited: set[ObjectRef]
) -> Iterator[tuple[ObjectRef, set[ObjectRef]]]:
    """Yield each edited or deleted Job or bare pod with the claims that it leaves unused.

    The specs decide, since no pod need be running. ``awaited`` are the claims that future runs will use.
    """
    for old in (old for old, _, _ in transition.written if old and not meta.controller_of(old)):
        if _is_job_or_pod(ref := ObjectRef.of(old)) and (left := _named_claims([old]) - awaited):
            pods = filter(is_live, transition.after.in_namespace("Pod", ref.namespace))
            yield ref, left - _claims(pod for pod in pods if owner_of(transition.after, pod) != ref)


def _is_job_or_pod(ref: ObjectRef) -> bool:
    return ref.kind in ("CronJob", "Job", "Pod") and not is_custom(ref.group)


def _named_claims(workloads: Iterable[JSONObject]) -> set[ObjectRef]:
    return _claims(map(_pod_of, workloads))


def _is_empty(claim: JSONObject | None, transition: Transition) -> bool:
    """Whether a claim is new, and has neither a data source nor a volume that existed or that the change declares."""
    if (
        not claim
        or transition.before.find(ObjectRef.of(claim))
        or claim["spec"].keys() & {"dataSource", "dataSourceRef"}
    ):
        return False
    volume = ObjectRef("PersistentVolume", "", claim["spec"].get("volumeName", ""))
    return not transition.before.find(volume) and volume not in transition.applied.written


def _claims(pods: Iterable[JSONObject]) -> set[ObjectRef]:
    """Return the pods' claims, without those of ephemeral volumes."""
    return {
        used.target for pod in pods for used in references(pod) if used.target.kind == _CLAIM and not used.is_optional
    }


def _fate(transition: Transition, claim: JSONObject) -> str:
    volume = transition.before.get("PersistentVolume", "", claim["spec"].get("volumeName", ""))
    if not volume or not transition.before.has_read("PersistentVolume"):
        return ""
    is_kept = volume["spec"].get("persistentVolumeReclaimPolicy") == "Retain"
    return f"; its volume {meta.name(volume)} is retained" if is_kept else ", and with it the data on its volume"
