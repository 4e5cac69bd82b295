"""Binds WaitForFirstConsumer claims: pre-binds volumes or triggers provisioning, then waits for the controller."""

import asyncio
from collections.abc import Mapping

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, key_of
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.scheduler.columns import Columns
from sextant._systems.kubernetes.scheduler.selectors import node_terms
from sextant._systems.kubernetes.scheduler.volumes.storage import (
    SELECTED_NODE,
    AssumedBinding,
    Storage,
    claim_of,
    is_bound,
    node_affinity_of,
)

BOUND_BY_CONTROLLER = "pv.kubernetes.io/bound-by-controller"


class VolumeError(SextantError):
    """A claim was not bound to a volume that is accessible from the chosen node."""


class VolumeBinder:
    def __init__(self, client: RestClient, storage: Storage, columns: Columns) -> None:
        self._client, self._storage, self._columns = client, storage, columns
        self._changed = asyncio.Event()

    def notify(self) -> None:
        """Wake waiting bindings after a claim, volume or node has changed."""
        self._changed.set()
        self._changed.clear()

    async def bind(self, promises: Mapping[str, AssumedBinding], clock: Clock, seconds: float) -> None:
        try:
            async with timeout(clock, seconds):
                for key, binding in promises.items():
                    await self._write(self._claim(key), binding)
                while sum(self._is_kept(self._claim(key), binding) for key, binding in promises.items()) < len(
                    promises
                ):
                    await self._changed.wait()
        except TimeoutError:
            raise VolumeError(f"binding volumes: not bound after {seconds:g} s") from None

    def _claim(self, key: str) -> JSONObject:
        if claim := self._storage.claims.get(key):
            return claim
        raise VolumeError(f'binding volumes: persistentvolumeclaim "{key}" not found')

    async def _write(self, claim: JSONObject, binding: AssumedBinding) -> None:
        """Write a claim's binding and wait for the caches. The write is conditional, to respect other schedulers."""
        claims, volumes, *_ = self._storage.informers
        volume = volumes.store.get(binding.volume)
        if volume and not claim_of(volume):
            named = {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}
            reference = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **named}
            await self._update(
                volumes, {**volume, "spec": {**volume["spec"], "claimRef": reference}}, {BOUND_BY_CONTROLLER: "yes"}
            )
        elif not binding.volume and SELECTED_NODE not in annotations(claim):
            await self._update(claims, claim, {SELECTED_NODE: binding.node})

    async def _update(self, informer: SharedInformer, document: JSONObject, marks: dict[str, str]) -> None:
        metadata = {**document["metadata"], "annotations": annotations(document) | marks}
        written = await self._client.update(informer.resource, {**document, "metadata": metadata})
        await informer.wait_for(written["metadata"]["resourceVersion"])

    def _is_kept(self, claim: JSONObject, binding: AssumedBinding) -> bool:
        slot, name = self._columns.slot_of.get(binding.node), claim["metadata"]["name"]
        if slot is None:
            raise VolumeError(f'binding volumes: node "{binding.node}" not found')
        if volume := self._storage.volumes.get(claim["spec"].get("volumeName", "")):
            if not self._columns.matching(node_terms(node_affinity_of(volume)))[slot]:
                raise VolumeError(
                    f'binding volumes: pv "{key_of(volume)}" node affinity doesn\'t match node "{binding.node}"'
                )
            return is_bound(claim)
        if binding.volume:
            volume = self._storage.volumes.get(binding.volume)
            if volume is None or claim_of(volume) != key_of(claim):
                raise VolumeError(f'binding volumes: ClaimRef got reset for pv "{binding.volume}"')
        elif annotations(claim).get(SELECTED_NODE) != binding.node:
            raise VolumeError(f'binding volumes: provisioning failed for PVC "{name}"')
        return False
