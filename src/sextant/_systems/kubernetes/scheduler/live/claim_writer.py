"""The scheduler's writes to ResourceClaims. Each is conditional on the version that it is based on."""

import asyncio
import logging
from weakref import WeakValueDictionary

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.indexer import split_key
from sextant._shared.kube.client.resources import PODS, RESOURCECLAIMS
from sextant._shared.kube.client.response_status import is_conflict
from sextant._shared.kube.client.rest import DeleteOptions, RestClient
from sextant._shared.kube.kinds.device_claims import EXTENDED_CLAIM_ANNOTATION, PROTECTION_FINALIZER
from sextant._systems.kubernetes.scheduler.devices.claims import allocation_of, consumers_of, is_same_allocation
from sextant._systems.kubernetes.scheduler.devices.manager import DeviceManager, Hold
from sextant._systems.kubernetes.scheduler.live.api_writer import API_ERRORS, MAX_CONFLICTS
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

RETRY_SECONDS = 5.0

_log = logging.getLogger("sextant.scheduler")


class ClaimWriteError(SextantError):
    """A claim has changed so that the pod cannot use it as planned."""


class ClaimWriter:
    def __init__(self, client: RestClient, devices: DeviceManager, concurrency: int) -> None:
        self._client, self._devices = client, devices
        self._writers = asyncio.Semaphore(concurrency)
        # the writers of one claim take turns: the pods that share it would all conflict, and ``give_up`` must end first
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def reserve(self, pod: PodInfo, hold: Hold) -> None:
        """PreBind: write the claim's allocation unless it has it, and add the pod to ``reservedFor``."""
        if hold.variant and hold.variant.claim:
            await self._make_claim(pod, hold, hold.variant.claim, hold.variant.pod_status)
        namespace, name = split_key(hold.key)
        async with self._turns.setdefault(hold.uid, asyncio.Lock()), self._writers:
            claim = self._devices.claims.get(hold.key)
            if claim and any(consumer["uid"] == pod.uid for consumer in consumers_of(claim)):
                claim = None  # no write would confirm that the cache is right
            for conflicts in range(MAX_CONFLICTS + 1):
                try:
                    await self._write(pod, hold, claim or await self._client.get(RESOURCECLAIMS, name, namespace))
                except StatusError as error:
                    if not is_conflict(error) or conflicts == MAX_CONFLICTS:
                        raise
                    claim = None
                else:
                    return

    async def _make_claim(self, pod: PodInfo, hold: Hold, claim: JSONObject, pod_status: JSONObject | None) -> None:
        """Create the claim for a pod's extended resources unless it exists, and name it in the pod's status."""
        async with self._writers:
            if hold.uid == pod.uid:
                protected = {**claim, "metadata": {**claim["metadata"], "finalizers": [PROTECTION_FINALIZER]}}
                self._devices.claim_created(hold, await self._client.create(RESOURCECLAIMS, protected))
            patch = {"metadata": {"uid": pod.uid}, "status": {"extendedResourceClaimStatus": pod_status}}
            await self._client.patch(PODS, pod.name, patch, pod.namespace, subresource="status")

    async def _write(self, pod: PodInfo, hold: Hold, claim: JSONObject) -> None:
        allocation = allocation_of(claim)
        if meta.uid(claim) != hold.uid or meta.deletion_timestamp(claim):
            raise ClaimWriteError(f"resourceclaim {hold.key} got deleted in the meantime")
        if allocation is not None and not is_same_allocation(allocation, hold.allocation):
            raise ClaimWriteError(f"resourceclaim {hold.key} got allocated elsewhere in the meantime")
        if allocation is not None:
            hold.found_allocated = claim
        if any(consumer["uid"] == pod.uid for consumer in consumers_of(claim)):
            return
        if allocation is None:
            if PROTECTION_FINALIZER not in meta.finalizers(claim):
                claim = await self._set_finalizers(claim, [*meta.finalizers(claim), PROTECTION_FINALIZER])
            if pod.uid not in hold.pods:
                raise ClaimWriteError(f"pod {pod.key} no longer waits for resourceclaim {hold.key}")
            if hold.is_older_than(claim):
                hold.overwritten = claim
        consumers = [*consumers_of(claim), {"resource": "pods", "name": pod.name, "uid": pod.uid}]
        status = {**(claim.get("status") or {}), "allocation": allocation or hold.allocation, "reservedFor": consumers}
        await self._client.update_status(RESOURCECLAIMS, {**claim, "status": status})

    async def settle(self, hold: Hold) -> None:
        """Unreserve: end the doubt about an allocation whose write failed or was cancelled, and so may yet happen.

        Removing the finalizer replaces the version that the write needs, or conflicts if that is gone already. Either
        way, the informer brings a later version, which ends the hold.
        """
        while (claim := hold.overwritten) and not hold.pods and self._devices.is_held(hold):
            try:
                await self._unprotect(claim)
            except API_ERRORS as error:
                if not is_conflict(error):
                    _log.warning("the devices of resourceclaim %s stay held: %s", hold.key, one_sentence(error))
                await self._client.clock.sleep(RETRY_SECONDS)
            else:
                return

    async def give_up(self, pod: PodInfo, claim: JSONObject) -> None:
        """PostFilter: take an unschedulable pod out of ``reservedFor``, and deallocate the claim if none is left.

        ``reserve`` writes nothing for a pod that it finds in ``reservedFor``. So it gets its turn only once this write
        can no longer take effect, or the pod might be bound and then lose its devices.
        """
        others = [consumer for consumer in consumers_of(claim) if consumer["uid"] != pod.uid]
        status = {**claim["status"], "reservedFor": others} if others else {}
        async with self._turns.setdefault(meta.uid(claim), asyncio.Lock()):
            written = await self._update_status_until_answered({**claim, "status": status})
        if not others and PROTECTION_FINALIZER in meta.finalizers(written):
            written = await self._unprotect(written)
        if not others and EXTENDED_CLAIM_ANNOTATION in meta.annotations(claim):  # another node may need other requests
            unchanged = DeleteOptions(resource_version=meta.resource_version(written))
            await self._client.delete(RESOURCECLAIMS, meta.name(claim), pod.namespace, options=unchanged)

    async def _update_status_until_answered(self, claim: JSONObject) -> JSONObject:
        """Repeat a write whose fate is unknown. If an earlier try took effect, the next one raises a conflict."""
        while True:
            try:
                return await self._client.update_status(RESOURCECLAIMS, claim)
            except API_ERRORS as error:
                if isinstance(error, StatusError) and error.code < 500:
                    raise
                _log.warning("resourceclaim %s was not released: %s", meta.key_of(claim), one_sentence(error))
                await self._client.clock.sleep(RETRY_SECONDS)

    async def _unprotect(self, claim: JSONObject) -> JSONObject:
        kept = [name for name in meta.finalizers(claim) if name != PROTECTION_FINALIZER]
        return await self._set_finalizers(claim, kept)

    async def _set_finalizers(self, claim: JSONObject, finalizers: list[str]) -> JSONObject:
        metadata = {**claim["metadata"], "finalizers": finalizers}
        return await self._client.update(RESOURCECLAIMS, {**claim, "metadata": metadata})
