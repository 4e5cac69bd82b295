"""Pods that admission will refuse after the rehearsal: of CronJobs and Rollouts, under OnDelete or a stricter rule."""

from collections.abc import Iterable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient, WriteOptions
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.plan.changes.refusals import refusal_of
from sextant._tools.plan.consequences.restarts import changed_fields, desired_pods
from sextant._tools.plan.consequences.transition import Transition, lent_templates, remaining
from sextant._tools.plan.rehearsal import rehearsal
from sextant._tools.plan.report import Entry

_CREATORS = {
    "Deployment": ("apps/v1", "ReplicaSet"),
    "StatefulSet": ("apps/v1", "StatefulSet"),
    "DaemonSet": ("apps/v1", "DaemonSet"),
    "CronJob": ("batch/v1", "Job"),
}
"""The controller of each kind's pods."""


async def refused(client: RestClient, transition: Transition) -> list[Entry]:
    """Dry-run a pod of each written CronJob or lent template, changed OnDelete workload, and one with new rules."""
    is_everywhere = any("AdmissionPolicy" in ref.kind for ref in transition.applied.written)
    return await _refused(client, _concerned(transition, is_everywhere=is_everywhere))


async def admitted(client: RestClient, transition: Transition, *, is_everywhere: bool) -> dict[ObjectRef, JSONObject]:
    """Return the next pods of the same workloads, or of all, as they leave the copy's admission."""
    pods = {}
    for workload in _concerned(transition, is_everywhere=is_everywhere):
        with suppress_status(400, 403, 404, 409, 422):  # a pod that Kubernetes refuses never gets further
            pods[ObjectRef.of(workload)] = await _dry_run(client, workload)
    return pods


def _concerned(transition: Transition, *, is_everywhere: bool) -> Iterator[JSONObject]:
    written = transition.applied.written
    rules = (ref for ref in written if ref.kind in {"Namespace", "LimitRange", "ResourceQuota"})
    namespaces = {ref.namespace or ref.name for ref in rules}
    if not written:
        return
    for kind in _CREATORS:
        for workload in transition.after.all(kind):
            ref = ObjectRef.of(workload)
            starts_pods_later = ref in written and (
                kind == "CronJob" or ref in transition.after.derived(lent_templates)
            )
            has_new_rules = is_everywhere or meta.namespace(workload) in namespaces
            is_concerned = has_new_rules or starts_pods_later or _awaits_deletion(transition, workload)
            if is_concerned and _wants_pods(transition.after, workload):
                yield workload


def _awaits_deletion(transition: Transition, workload: JSONObject) -> bool:
    """Whether the workload has a changed template that its controller applies only to pods that somebody deletes."""
    strategy = workload["spec"].get("updateStrategy") or {}
    return strategy.get("type") == "OnDelete" and bool(changed_fields(transition, ObjectRef.of(workload)))


async def newly_refused(entries: list[Entry], transition: Transition) -> list[Entry]:
    """Return the entries without the workloads whose pods an unchanged copy refuses too.

    That copy is started only if needed.
    """
    existing = filter(None, (remaining(transition.before, entry.object) for entry in entries))
    if not (former := [obj for obj in existing if _wants_pods(transition.before, obj)]):
        return entries
    async with rehearsal(transition.source) as unchanged:
        known = {entry.object for entry in await _refused(unchanged.cluster.client(), former)}
    return [entry for entry in entries if entry.object not in known]


async def _refused(client: RestClient, workloads: Iterable[JSONObject]) -> list[Entry]:
    """Return the lasting refusals. A full quota may have room later, and missing references are reported elsewhere."""
    entries = []
    for workload in workloads:
        ref = ObjectRef.of(workload)
        try:
            await _dry_run(client, workload)
        except StatusError as error:
            if error.code >= 500:
                raise
            by = refusal_of(ref, error).by
            is_about_resources = "failed quota" in str(error) or "].resources." in str(error)
            if by in {"Pod Security", "limit range", "policy"} or is_about_resources:
                entries.append(Entry("pods", ref, f"its next pod will be refused ({by})", (str(error),)))
    return entries


def _wants_pods(state: State, workload: JSONObject) -> bool:
    is_stopped = workload["spec"].get("suspend") or meta.deletion_timestamp(workload)
    is_lent = ObjectRef.of(workload) in state.derived(lent_templates)
    return bool(desired_pods(workload) or is_lent) and not is_stopped


async def _dry_run(client: RestClient, workload: JSONObject) -> JSONObject:
    options = WriteOptions(dry_run=True)
    return await client.create(PODS, _next_pod(workload), meta.namespace(workload), options=options)


def _next_pod(workload: JSONObject) -> JSONObject:
    name = meta.name(workload)
    template = template_of(workload)
    api_version, kind = _CREATORS[workload["kind"]]
    owner = {"apiVersion": api_version, "kind": kind, "name": name, "uid": meta.uid(workload), "controller": True}
    volumes = {volume["name"]: volume for volume in template["spec"].get("volumes") or ()}
    for claim in map(meta.name, workload["spec"].get("volumeClaimTemplates") or ()):
        volumes[claim] = {"name": claim, "persistentVolumeClaim": {"claimName": claim}}
    metadata = {"name": f"{name}-next", "namespace": meta.namespace(workload), "ownerReferences": [owner]}
    return {"metadata": meta.metadata(template) | metadata, "spec": template["spec"] | {"volumes": [*volumes.values()]}}
