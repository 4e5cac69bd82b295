"""Changes to nodes: a drain, and the loss of a zone."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import orjson

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import NODES, PODS
from sextant._shared.kube.client.response_status import error_from_response
from sextant._shared.kube.client.rest import JSON, RestClient
from sextant._systems.kubernetes.controllers.pods import is_finished
from sextant._systems.kubernetes.scheduler.selectors import ZONE
from sextant._systems.kubernetes.scheduler.volumes.storage import ZONE_LABELS
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.caveats import Caveat, SkippedCheck
from sextant._tools.plan.changes.refusals import refusal_of
from sextant._tools.plan.model import Applied, PlanError, Refusal, Snapshot
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import Rehearsal

if TYPE_CHECKING:
    from sextant._systems.kubernetes.scheduler.explain import whatif
else:
    whatif = DeferredModule("sextant._systems.kubernetes.scheduler.explain.whatif")

_OVERDUE_SECONDS = 120.0
_UNMANAGED = "no controller would replace it, so kubectl drain evicts nothing from {} without --force"
_STUCK = "it does not terminate, so the drain of {} never ends"


@dataclass(frozen=True, slots=True)
class Drain:
    """``kubectl drain --ignore-daemonsets --delete-emptydir-data``: cordon all nodes, then empty one after another."""

    nodes: Sequence[str]

    async def prepare(self) -> Sequence[str]:
        return ()

    async def apply(self, copy: Rehearsal, _source: RestClient | None, _redactor: Redactor) -> Applied:
        known = _nodes(copy.snapshot)
        applied = Applied(caveats=_caveats(copy.snapshot))
        try:
            nodes = {name: whatif.find_node(known.get, name) for name in self.nodes}
        except whatif.WhatIfError as error:
            raise PlanError(str(error)) from error
        for name, node in nodes.items():
            if not node.get("spec", {}).get("unschedulable"):
                await copy.cluster.client().patch(NODES, name, {"spec": {"unschedulable": True}})
                applied.written[ObjectRef.of(node)] = "changed"
        for name in nodes:
            applied.refusals += await drain(copy, name)
        return applied


@dataclass(frozen=True, slots=True)
class LoseZone:
    """All nodes of a zone stop answering at once."""

    zone: str

    async def prepare(self) -> Sequence[str]:
        return ()

    async def apply(self, copy: Rehearsal, _source: RestClient | None, _redactor: Redactor) -> Applied:
        zones: dict[str, set[str]] = {}
        for name, node in _nodes(copy.snapshot).items():
            for label, value in meta.labels(node).items():
                if ZONE_LABELS.get(label) == ZONE:
                    zones.setdefault(value, set()).add(name)
        if self.zone not in zones:
            hint = f"the zones are {', '.join(sorted(zones))}" if zones else f"no node has the label {ZONE}"
            raise PlanError(f'zone "{self.zone}" not found; {hint}')
        copy.cluster.workers.fleet.lost_zones.add(self.zone)
        for name in sorted(zones[self.zone]):
            await copy.cluster.lose_node(name)
        return Applied()


def _nodes(snapshot: Snapshot) -> dict[str, JSONObject]:
    if not snapshot.has_seen(NODES):
        raise PlanError("the nodes could not be read; a drain or the loss of a zone needs the right to list them")
    return {meta.name(node): node for node in snapshot.of(NODES)}


def _caveats(snapshot: Snapshot) -> list[Caveat]:
    if snapshot.namespaces is None:
        return []
    return [
        SkippedCheck(
            "Pods of other namespaces were not moved: they would need room too, and their budgets may block a drain.",
            what="other namespaces",
        )
    ]


async def drain(copy: Rehearsal, node: str, *, skips_unmanaged: bool = False) -> list[Refusal]:
    """Evict a node's pods, and wait until they are gone. A pod without a controller ends that, unless it is skipped."""
    pods = {
        meta.uid(pod): pod
        for pod in copy.objects(PODS)
        if pod["spec"].get("nodeName") == node and copy.snapshot.has_seen(PODS, meta.namespace(pod))
        if _is_awaited(pod, copy.snapshot.taken_at)
    }
    unmanaged = [pod for pod in pods.values() if not meta.controller_of(pod)]
    refusals = [Refusal(ObjectRef.of(pod), "drain", _UNMANAGED.format(node)) for pod in unmanaged]
    if unmanaged and not skips_unmanaged:
        return refusals
    pods = {uid: pod for uid, pod in pods.items() if meta.controller_of(pod)}

    def follow(old: JSONObject | None, new: JSONObject | None) -> None:
        if new and meta.uid(new) in pods:
            pods[meta.uid(new)] = new
        elif old:
            pods.pop(meta.uid(old), None)

    copy.subscribe(follow)
    refusals += await _evict_all(copy, node, pods)
    copy.cluster.mirror.subscribers.remove(follow)
    return refusals


async def _evict_all(copy: Rehearsal, node: str, pods: dict[str, JSONObject]) -> list[Refusal]:
    """Evict a node's pods, and return the refusals that remain.

    Evictions are retried for as long as anything happens in the copy. The caller keeps ``pods`` up to date.
    """
    client = copy.cluster.client()
    is_moving = True
    while left := list(pods.values()):
        refs = [ObjectRef.of(pod) for pod in left if not meta.deletion_timestamp(pod)]
        refusals = [refusal_of(ref, error) for ref in refs if (error := await _evict(client, ref))]
        if not is_moving and len(refusals) == len(refs):
            stuck = [pod for pod in left if meta.deletion_timestamp(pod)]
            return refusals + [Refusal(ObjectRef.of(pod), "drain", _STUCK.format(node)) for pod in stuck]
        is_moving = await copy.step()
    return []


def _is_awaited(pod: JSONObject, now: float) -> bool:
    """Whether kubectl waits for the pod to go. It also does for one that has long been stuck terminating."""
    if deadline := meta.deletion_timestamp(pod):
        undeleted = pod | {"metadata": pod["metadata"] | {"deletionTimestamp": None}}
        return now - meta.parse_rfc3339(deadline) > _OVERDUE_SECONDS and whatif.is_moved_by_drain(undeleted)
    return whatif.is_moved_by_drain(pod) and not is_finished(pod)


async def _evict(client: RestClient, pod: ObjectRef) -> StatusError | None:
    """Try an eviction once, without the client's retries, which wait in real time."""
    body = orjson.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}})
    path = PODS.path(pod.namespace, pod.name, "eviction")
    reply = await client.transport.request("POST", path, headers=[("content-type", JSON)], body=body)
    return None if reply.status in {201, 404} else error_from_response(reply.status, reply.headers, reply.body)
