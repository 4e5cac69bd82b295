"""Writes the usage that admission has computed into a ResourceQuota's status, once per batch of requests."""

import asyncio
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

from sextant.api.podresources import ResourceList, parse_list
from sextant.apimachinery import meta
from sextant.apimachinery.status import StatusError
from sextant.apiserver.objects.resources import ResourceRegistry
from sextant.foundation.jsonio import JSONObject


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
        try:
            await store.update(meta.namespace(quota), meta.name(quota), transform, subresource="status")
        except StatusError as exc:
            if exc.code != 404:  # deleted meanwhile: nothing to charge
                raise


def _texts(quantities: ResourceList) -> dict[str, str]:
    return {name: str(quantity) for name, quantity in quantities.items()}
