"""The ResourceClaim controller: creates pods' claims from templates, and releases the claims of finished pods.

The scheduler allocates the devices. Upstream counterpart: pkg/controller/resourceclaim.
"""

from collections.abc import Iterable

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import PODS, RESOURCECLAIMS, RESOURCECLAIMTEMPLATES
from sextant._shared.kube.kinds.device_claims import (
    EXTENDED_CLAIM_ANNOTATION,
    PROTECTION_FINALIZER,
    has_resource_claims,
)
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.own_writes import RETRY_SECONDS, OwnWrites
from sextant._systems.kubernetes.controllers.pods import is_finished
from sextant._systems.kubernetes.controllers.protection import with_finalizers

POD_CLAIM_NAME = "resource.kubernetes.io/pod-claim-name"
_POD, _CLAIM = "pod:", "claim:"


class ResourceClaimController:
    """Reconciles pods that have resource claims, and the claims themselves, from one queue."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder = context.client, context.recorder
        informers = context.informers
        pods, claims = informers.informer(PODS), informers.informer(RESOURCECLAIMS)
        templates = informers.informer(RESOURCECLAIMTEMPLATES)
        self._pods, self._claims, self._templates = pods.store, claims.store, templates.store
        self._claims.add_index("pod", _pod_uids)
        self._pods.add_index("claim-template", _templates_of)
        self._pods.add_index("resource-claim", _claims_of)
        self._writes = OwnWrites(self._claims)
        self.runner = Runner("resourceclaim", self.sync, context.clock)
        self.runner.watch(pods, self._keys_of_pod, when=lambda old, new: has_resource_claims(new or old or {}))
        self.runner.watch(claims, lambda claim: [_CLAIM + meta.key_of(claim)])
        self.runner.watch(claims, self._pods_using, when=_concerns_pods)
        self.runner.watch(templates, self._pods_awaiting)

    async def run(self) -> None:
        await self.runner.run()

    def _keys_of_pod(self, pod: JSONObject) -> Iterable[str]:
        claims = self._claims.by_index("pod", meta.uid(pod))
        return [_POD + meta.key_of(pod), *(_CLAIM + meta.key_of(claim) for claim in claims)]

    def _pods_awaiting(self, template: JSONObject) -> Iterable[str]:
        return [_POD + meta.key_of(pod) for pod in self._pods.by_index("claim-template", meta.key_of(template))]

    def _pods_using(self, claim: JSONObject) -> Iterable[str]:
        return [_POD + meta.key_of(pod) for pod in self._pods.by_index("resource-claim", meta.key_of(claim))]

    async def sync(self, key: str) -> Result | None:
        if self._writes.is_behind(key):
            return Result(after=RETRY_SECONDS)
        if key.startswith(_CLAIM):
            if (claim := self._claims.get(key.removeprefix(_CLAIM))) is not None:
                await self._release(claim)
        elif (pod := self._pods.get(key.removeprefix(_POD))) and not (is_finished(pod) or meta.deletion_timestamp(pod)):
            await self._generate(key, pod)
            await self._reserve(key, pod)
        return None

    async def _generate(self, key: str, pod: JSONObject) -> None:
        """Create the pod's missing claims, also those that were deleted, and name them in its status."""
        statuses = [status for status in _claim_statuses(pod) if not await self._is_gone(pod, status)]
        known = {status["name"] for status in statuses}
        added = [
            {"name": entry["name"], "resourceClaimName": meta.name(await self._claim_for(key, pod, entry))}
            for entry in pod["spec"].get("resourceClaims") or ()
            if entry.get("resourceClaimTemplateName") and entry["name"] not in known
        ]
        if added:
            patch = {"metadata": {"uid": meta.uid(pod)}, "status": {"resourceClaimStatuses": [*statuses, *added]}}
            await self._client.patch(PODS, meta.name(pod), patch, meta.namespace(pod), subresource="status")

    async def _is_gone(self, pod: JSONObject, status: JSONObject) -> bool:
        """Whether the claim that a pod's status names was deleted. A cache miss is confirmed with the API server."""
        namespace, name = meta.namespace(pod), status.get("resourceClaimName")
        if not name or self._claims.get(f"{namespace}/{name}"):
            return False
        return await find(self._client, RESOURCECLAIMS, name, namespace) is None

    async def _reserve(self, key: str, pod: JSONObject) -> None:
        """Reserve the allocated claims of a pod that has bypassed the scheduler, so that they stay allocated."""
        if not pod["spec"].get("nodeName"):
            return
        for entry in pod["spec"].get("resourceClaims") or ():
            claim = self._claims.get(f"{meta.namespace(pod)}/{entry.get('resourceClaimName')}") or {}
            status = claim.get("status") or {}
            reserved = status.get("reservedFor") or []
            if status.get("allocation") and all(user["uid"] != meta.uid(pod) for user in reserved):
                consumers = [*reserved, {"resource": "pods", "name": meta.name(pod), "uid": meta.uid(pod)}]
                wanted = {**claim, "status": {**status, "reservedFor": consumers}}
                self._writes.record(key, await self._client.update_status(RESOURCECLAIMS, wanted))

    async def _claim_for(self, key: str, pod: JSONObject, entry: JSONObject) -> JSONObject:
        for claim in self._claims.by_index("pod", meta.uid(pod)):
            if (
                _owner(claim).get("uid") == meta.uid(pod)
                and meta.annotations(claim).get(POD_CLAIM_NAME) == entry["name"]
            ):
                return claim
        name = entry["resourceClaimTemplateName"]
        template = self._templates.get(f"{meta.namespace(pod)}/{name}")
        if template is None:
            text = f'PodResourceClaim {entry["name"]}: resource claim template "{name}" not found'
            self._recorder.warning(pod, "FailedResourceClaimCreation", text)
            raise SextantError(text)
        given = template["spec"].get("metadata") or {}
        owner = {"apiVersion": "v1", "kind": "Pod", "name": meta.name(pod), "uid": meta.uid(pod), "controller": True}
        metadata = {
            "generateName": f"{meta.name(pod)}-{entry['name']}-",
            "labels": given.get("labels") or {},
            "annotations": {**(given.get("annotations") or {}), POD_CLAIM_NAME: entry["name"]},
            "ownerReferences": [owner],
        }
        wanted = {"metadata": metadata, "spec": template["spec"].get("spec") or {}}
        created = await self._client.create(RESOURCECLAIMS, wanted, meta.namespace(pod))
        self._writes.record(key, created)
        return created

    async def _release(self, claim: JSONObject) -> None:
        """Take one step: drop finished pods' reservations, deallocate, remove the finalizer, or delete the claim."""
        status, namespace, held = claim.get("status") or {}, meta.namespace(claim), meta.finalizers(claim)
        reserved = status.get("reservedFor") or []
        active = [user for user in reserved if not (_is_pod(user) and await self._is_done(namespace, user))]
        is_ours = PROTECTION_FINALIZER in held and not active  # allocated by a scheduler, and no longer used
        if active != reserved or (is_ours and status.get("allocation") and meta.deletion_timestamp(claim)):
            kept = {} if is_ours else status
            await self._client.update_status(RESOURCECLAIMS, {**claim, "status": {**kept, "reservedFor": active}})
            if is_ours:
                await self._unprotect(await self._client.get(RESOURCECLAIMS, meta.name(claim), namespace))
        elif is_ours and meta.deletion_timestamp(claim):
            await self._unprotect(claim)
        elif not active and not meta.deletion_timestamp(claim) and self._has_finished_owner(claim):
            await self._client.delete(RESOURCECLAIMS, meta.name(claim), namespace)

    async def _unprotect(self, claim: JSONObject) -> None:
        if not _is_allocated(claim):
            kept = [name for name in meta.finalizers(claim) if name != PROTECTION_FINALIZER]
            await self._client.update(RESOURCECLAIMS, with_finalizers(claim, kept))

    def _has_finished_owner(self, claim: JSONObject) -> bool:
        owner = _owner(claim)
        pod = self._pods.get(f"{meta.namespace(claim)}/{owner.get('name')}")
        return pod is not None and meta.uid(pod) == owner.get("uid") and _needs_no_devices(pod)

    async def _is_done(self, namespace: str, reference: JSONObject) -> bool:
        """Whether a pod is finished or gone. A cache miss is confirmed with the API server."""
        pod = self._pods.get(f"{namespace}/{reference['name']}")
        if pod is None or meta.uid(pod) != reference["uid"]:
            pod = await find(self._client, PODS, reference["name"], namespace)
        return pod is None or meta.uid(pod) != reference["uid"] or _needs_no_devices(pod)


def _needs_no_devices(pod: JSONObject) -> bool:
    """Whether the pod has finished, or is being deleted before it had a node."""
    return is_finished(pod) or bool(meta.deletion_timestamp(pod) and not pod["spec"].get("nodeName"))


def _concerns_pods(old: JSONObject | None, new: JSONObject | None) -> bool:
    """Whether a claim was deleted or has been allocated, so that its pods may need a new one or a reservation."""
    return new is None or (_is_allocated(new) and not (old and _is_allocated(old)))


def _is_allocated(claim: JSONObject) -> bool:
    return bool((claim.get("status") or {}).get("allocation"))


def _owner(claim: JSONObject) -> JSONObject:
    """Return the reference to the pod that a claim was generated for, or an empty one."""
    owner = meta.controller_of(claim) or {}
    is_generated = meta.annotations(claim).keys() & {POD_CLAIM_NAME, EXTENDED_CLAIM_ANNOTATION}
    return owner if owner.get("kind") == "Pod" and is_generated else {}


def _is_pod(consumer: JSONObject) -> bool:
    return not consumer.get("apiGroup") and consumer.get("resource") == "pods"


def _pod_uids(claim: JSONObject) -> Iterable[str]:
    references = [_owner(claim), *((claim.get("status") or {}).get("reservedFor") or ())]
    return {reference["uid"] for reference in references if reference.get("uid")}


def _claim_statuses(pod: JSONObject) -> list[JSONObject]:
    return (pod.get("status") or {}).get("resourceClaimStatuses") or []


def _claims_of(pod: JSONObject) -> Iterable[str]:
    entries = [*(pod["spec"].get("resourceClaims") or ()), *_claim_statuses(pod)]
    names = {entry.get("resourceClaimName") for entry in entries}
    return [f"{meta.namespace(pod)}/{name}" for name in names if name]


def _templates_of(pod: JSONObject) -> Iterable[str]:
    names = (entry.get("resourceClaimTemplateName") for entry in pod["spec"].get("resourceClaims") or ())
    return [f"{meta.namespace(pod)}/{name}" for name in names if name]
