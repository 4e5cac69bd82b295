"""Writes the usage that admission has computed into a ResourceQuota's status, once per batch of requests."""

import asyncio
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.kinds.podresources import ResourceList, parse_list
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry

BURST, REFILL_SECONDS = 5, 2.0
"""A quota's status is written for this many pods in a row, and then for one every so many seconds."""


@dataclass
class _Batch:
    """The latest usage of one ResourceQuota, waiting to be written to its status.

    It exists only while a request waits for that write.
    """

    used: ResourceList = field(default_factory=dict)
    writing: asyncio.Lock = field(default_factory=asyncio.Lock)


class QuotaStatusWriter:
    """Writes ``status.used`` of ResourceQuotas in batches. Requests that arrive during one write share the next."""

    def __init__(self, registry: ResourceRegistry) -> None:
        self._registry = registry
        self._batches: WeakValueDictionary[str, _Batch] = WeakValueDictionary()
        self._refilled_at: dict[str, float] = {}

    def is_throttled(self, quota: JSONObject, now: float) -> bool:
        """Take a token from the quota's bucket at the monotonic time ``now``; return True if there is none."""
        uid = meta.uid(quota)
        refilled_at = max(self._refilled_at.get(uid, now), now)
        if refilled_at - now > (BURST - 1) * REFILL_SECONDS:
            return True
        self._refilled_at = {other: at for other, at in self._refilled_at.items() if at > now}
        self._refilled_at[uid] = refilled_at + REFILL_SECONDS
        return False

    async def write(self, quota: JSONObject, used: ResourceList) -> None:
        """Write ``used`` to the quota's status. Returns once this or a more recent usage is stored."""
        batch = self._batches.setdefault(meta.uid(quota), _Batch())
        batch.used = used
        async with batch.writing:
            if not (latest := batch.used):
                return
            await self._update(quota, latest)
            if batch.used is latest:
                batch.used = {}

    async def _update(self, quota: JSONObject, used: ResourceList) -> None:
        wanted = {"hard": _texts(parse_list(quota["spec"]["hard"])), "used": _texts(used)}

        async def transform(old: JSONObject | None) -> JSONObject:
            assert old is not None
            return {**old, "status": wanted}

        store = self._registry.store_of("", "resourcequotas")
        with suppress_status(404):  # deleted meanwhile: nothing to charge
            await store.update(meta.namespace(quota), meta.name(quota), transform, subresource="status")


def _texts(quantities: ResourceList) -> dict[str, str]:
    return {name: str(quantity) for name, quantity in quantities.items()}
