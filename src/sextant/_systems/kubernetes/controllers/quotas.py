"""The resource quota controller: keeps ``status.used`` current, including after deletions.

Admission enforces quotas with its own fresh count, so this status is informational. Upstream counterpart:
``pkg/controller/resourcequota``.
"""

import math
from collections.abc import Iterable
from functools import partial

from sextant._shared.foundation.clock import polling
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import deletion_timestamp, key_of, uid
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PODS, RESOURCEQUOTAS, SERVICES
from sextant._shared.kube.kinds.podresources import ResourceList, parse_list
from sextant._shared.kube.kinds.usage import DEVICE_CLAIMS, counted_kind, in_scope, scopes_of, usage_expiry, usage_of
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.incremental_sums import IncrementalSum
from sextant._systems.kubernetes.controllers.pods import is_finished

Kind = tuple[str, str]
_Part = tuple[Kind, str]
"""An object's kind and key."""

# How often kinds are counted whose changes are not watched.
RECOUNT_SECONDS = 30.0
# Admission writes a quota's status before it stores the object. Counting at once would undo that write, or conflict.
_SETTLE_SECONDS = 0.5
_ZERO = Quantity.of(0)
# The fields of a claim's status that decide its usage and its scopes.
_CLAIM_STATUS = ("allocatedResources", "currentVolumeAttributesClassName", "modifyVolumeStatus")


class _Usage(IncrementalSum[_Part, tuple[str, str]]):
    """A quota's usage in billionths, by a resource's name and the format that it is written in."""

    def __init__(self, basis: object, parts: Iterable[_Part]) -> None:
        super().__init__(basis, parts)
        self.expiries: dict[_Part, float] = {}
        """When each deleted pod stops counting. Until then it is recounted only if it changes."""


class ResourceQuotaController:
    """Recomputes the usage of each ResourceQuota."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._discovery = Discovery(context.client)
        watched = {
            (resource_type.group, resource_type.plural): context.informers.informer(resource_type)
            for resource_type in (PODS, SERVICES)
        }
        watched["", "persistentvolumeclaims"] = context.informers.informer(PERSISTENTVOLUMECLAIMS)
        watched["", "resourcequotas"] = quotas = context.informers.informer(RESOURCEQUOTAS)
        self._quotas = quotas.store
        self._stores = {kind: informer.store for kind, informer in watched.items()}
        self._usage: dict[str, _Usage] = {}
        self.runner = Runner("resourcequota", self.sync, polling(context.clock))
        for kind, informer in watched.items():
            self.runner.watch(informer, partial(self._mark_stale, kind), when=affects_usage)
        self.runner.watch(quotas, when=affects_usage)
        self.runner.watch(quotas, lambda quota: self._sync_soon([key_of(quota)]))

    async def run(self) -> None:
        await self.runner.run()

    def _mark_stale(self, kind: Kind, obj: JSONObject) -> Iterable[str]:
        """Mark a changed object for recounting, and schedule a delayed sync of its namespace's ResourceQuotas.

        Used as a watch's key mapper, it returns no keys, so that nothing is enqueued immediately.
        """
        keys = [key_of(quota) for quota in self._quotas.by_index("namespace", obj["metadata"]["namespace"])]
        for key in keys:
            if usage := self._usage.get(key):
                usage.stale.add((kind, key_of(obj)))
        return self._sync_soon(keys)

    def _sync_soon(self, keys: Iterable[str]) -> Iterable[str]:
        """Enqueue ResourceQuota keys with a delay, so that a burst of changes costs one sync.

        Used in a watch's key mapper, it returns no keys, so that nothing is enqueued immediately.
        """
        for key in keys:
            self.runner.enqueue(key, _SETTLE_SECONDS)
        return ()

    async def sync(self, key: str) -> Result | None:
        quota = self._quotas.get(key)
        if quota is None or quota["metadata"].get("deletionTimestamp"):
            self._usage.pop(key, None)
            return None
        hard = parse_list(quota["spec"].get("hard"))
        used = dict.fromkeys(hard, _ZERO)
        kinds = {kind for name in hard if (kind := counted_kind(name)) is not None}
        usage, next_expiry = self._recount(quota)
        for (name, written_as), nanos in sorted(usage.total.items()):
            used[name] += Quantity(nanos, written_as)
        # Scopes match only watched kinds.
        unwatched = [] if scopes_of(quota["spec"]) else sorted(kinds - set(self._stores))
        for kind in unwatched:
            for name, amount in (await self._counted(kind, quota["metadata"]["namespace"])).items():
                if name in used:
                    used[name] += amount
        status = {"hard": _texts(hard), "used": _texts(used)}
        if status != (quota.get("status") or {}):
            await self._client.update_status(RESOURCEQUOTAS, {**quota, "status": status})
        delay = min(next_expiry - self._client.clock.now(), RECOUNT_SECONDS if unwatched else math.inf)
        return Result(after=max(delay, _SETTLE_SECONDS)) if delay < math.inf else None

    def _recount(self, quota: JSONObject) -> tuple[_Usage, float]:
        """Update a quota's usage by recounting the objects that changed. Also return when a pod next stops counting.

        For a new or changed quota, all watched objects of its namespace are recounted.
        """
        usage, basis = self._usage.get(key_of(quota)), (uid(quota), quota["spec"])
        if usage is None or usage.basis != basis:
            namespace = quota["metadata"]["namespace"]
            parts = [
                (kind, key_of(obj))
                for kind, store in self._stores.items()
                for obj in store.by_index("namespace", namespace)
            ]
            usage = self._usage[key_of(quota)] = _Usage(basis, parts)
        now = self._client.clock.now()
        expired = {part for part, expiry in usage.expiries.items() if expiry <= now}
        for kind, key in usage.stale | expired:
            changed = self._stores[kind].get(key)
            usage.put((kind, key), _charges(quota["spec"], kind, changed, now))
            usage.expiries.pop((kind, key), None)
            if changed is not None and now < (expiry := usage_expiry(*kind, changed)) < math.inf:
                usage.expiries[kind, key] = expiry
        return usage, min(usage.expiries.values(), default=math.inf)

    async def _counted(self, kind: Kind, namespace: str) -> ResourceList:
        """Ask the API server how many objects of ``kind``, a (group, plural) pair, a namespace has.

        Returns their quota usage, which is empty if the resource is unknown. Only ResourceClaims have to be read.
        """
        group, plural = kind
        name = f"{plural}.{group}" if group else plural
        try:
            found = await self._discovery.resource_for(name)
        except UnknownResourceError:
            return {}
        if kind == DEVICE_CLAIMS:
            total: ResourceList = {}
            for claim in (await self._client.list(found.type, namespace))["items"]:
                for resource, amount in usage_of(*kind, claim).items():
                    total[resource] = total.get(resource, _ZERO) + amount
            return total
        page = await self._client.list(found.type, namespace, limit=1)
        number = Quantity.of(len(page.get("items") or ()) + (page["metadata"].get("remainingItemCount") or 0))
        return {f"count/{name}": number, plural: number}


def _charges(spec: JSONObject, kind: Kind, obj: JSONObject | None, now: float) -> dict[tuple[str, str], int]:
    if obj is None or not in_scope(spec, obj, kind):
        return {}
    hard = spec.get("hard") or {}
    return {(name, amount.format): amount.nanos for name, amount in usage_of(*kind, obj, now).items() if name in hard}


def affects_usage(old: JSONObject | None, new: JSONObject | None) -> bool:
    """Whether an update can change quota usage. Most pod status updates cannot."""
    if old is None or new is None:
        return True
    before, after = old.get("status") or {}, new.get("status") or {}
    return (
        old.get("spec") != new.get("spec")
        or is_finished(old) != is_finished(new)
        or deletion_timestamp(old) != deletion_timestamp(new)
        or any(before.get(field) != after.get(field) for field in _CLAIM_STATUS)
    )


def _texts(quantities: ResourceList) -> dict[str, str]:
    return {name: str(quantity) for name, quantity in quantities.items()}
