"""Resource quotas: their status says what is used now, also after something went.

Writes are held against a fresh count by the API server itself; this is for those who read.
Upstream counterpart: ``pkg/controller/resourcequota``.
"""

from collections.abc import Iterable

from sextant.api.podresources import ResourceList, parse_list
from sextant.api.usage import counted_kind, in_scope, usage_of
from sextant.apimachinery.meta import key_of
from sextant.apimachinery.quantity import Quantity
from sextant.client.controller.runner import Result, Runner
from sextant.client.discovery import Discovery, UnknownResourceError
from sextant.client.resources import PERSISTENTVOLUMECLAIMS, PODS, RESOURCEQUOTAS, SERVICES
from sextant.controllers.context import ControllerContext
from sextant.controllers.pods import is_finished
from sextant.foundation.jsonio import JSONObject

Kind = tuple[str, str]

# How often kinds are counted whose changes are not watched.
RECOUNT_SECONDS = 30.0
_ZERO = Quantity.of(0)


class ResourceQuotaController:
    """Counts what each quota limits."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._discovery = Discovery(context.client)
        watched = {(one.group, one.plural): context.informers.informer(one) for one in (PODS, SERVICES)}
        watched["", "persistentvolumeclaims"] = context.informers.informer(PERSISTENTVOLUMECLAIMS)
        watched["", "resourcequotas"] = quotas = context.informers.informer(RESOURCEQUOTAS)
        self._quotas = quotas.store
        self._listers = {kind: informer.lister for kind, informer in watched.items()}
        self.runner = Runner("resourcequota", self.sync, context.clock)
        for informer in watched.values():
            if informer is not quotas:
                self.runner.watch(informer, self._quotas_beside, when=is_other_usage)
        # Whatever anybody writes into a status is put right at once.
        self.runner.watch(quotas)

    async def run(self) -> None:
        await self.runner.run()

    def _quotas_beside(self, obj: JSONObject) -> Iterable[str]:
        return [key_of(quota) for quota in self._quotas.by_index("namespace", obj["metadata"]["namespace"])]

    async def sync(self, key: str) -> Result | None:
        quota = self._quotas.get(key)
        if quota is None or quota["metadata"].get("deletionTimestamp"):
            return None
        hard = parse_list(quota["spec"].get("hard"))
        used = dict.fromkeys(hard, _ZERO)
        kinds = {kind for name in hard if (kind := counted_kind(name)) is not None}
        for kind in sorted(kinds):
            for name, amount in (await self._used(kind, quota)).items():
                if name in used:
                    used[name] += amount
        status = {"hard": _texts(hard), "used": _texts(used)}
        if status != (quota.get("status") or {}):
            await self._client.update_status(RESOURCEQUOTAS, {**quota, "status": status})
        return Result(after=RECOUNT_SECONDS) if kinds - set(self._listers) else None

    async def _used(self, kind: Kind, quota: JSONObject) -> ResourceList:
        namespace = quota["metadata"]["namespace"]
        if kind not in self._listers:
            return await self._counted(kind, namespace)
        total: ResourceList = {}
        found = self._listers[kind].list(namespace)
        self.runner.pace(key_of(quota), len(found))
        for obj in found:
            if kind == ("", "pods") and not in_scope(quota["spec"], obj):
                continue
            for name, amount in usage_of(*kind, obj).items():
                total[name] = total.get(name, _ZERO) + amount
        return total

    async def _counted(self, kind: Kind, namespace: str) -> ResourceList:
        """Ask the server for the number alone."""
        group, plural = kind
        name = f"{plural}.{group}" if group else plural
        try:
            found = await self._discovery.resource_for(name)
        except UnknownResourceError:
            return {}
        page = await self._client.list(found.type, namespace, limit=1)
        number = Quantity.of(len(page.get("items") or ()) + (page["metadata"].get("remainingItemCount") or 0))
        return {f"count/{name}": number, plural: number}


def is_other_usage(old: JSONObject | None, new: JSONObject | None) -> bool:
    """Whether a change can matter to a quota: pods report much that cannot."""
    if old is None or new is None:
        return True
    return old.get("spec") != new.get("spec") or is_finished(old) != is_finished(new)


def _texts(quantities: ResourceList) -> dict[str, str]:
    return {name: str(quantity) for name, quantity in quantities.items()}
