"""ResourceQuota: rejects writes that would exceed a namespace's quotas, and updates the quotas' status.

Usage is the existing objects plus the reservations of in-flight writes, so a deletion frees quota at once. Reservations
are not shared between API servers.
"""

from functools import partial
from typing import Any

from sextant.api.podresources import ResourceList, parse_list
from sextant.api.usage import counted_kind, in_scope, missing_compute, usage_of
from sextant.apimachinery import meta, status
from sextant.apimachinery.quantity import Quantity
from sextant.apiserver.admission.chain import CREATE, UPDATE, AdmissionRequest, BasePlugin
from sextant.apiserver.admission.listers import ObjectLister
from sextant.apiserver.admission.plugins.running_usage import RunningUsage
from sextant.apiserver.objects.resources import ResourceRegistry
from sextant.foundation.clock import Clock
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import Reply, Response

# A write that has not shown up by then has failed: its reservation lapses.
_RESERVATION_SECONDS = 10.0
_ZERO = Quantity.of(0)


class ResourceQuota(BasePlugin):
    name = "ResourceQuota"

    def __init__(self, live: ObjectLister, registry: ResourceRegistry, clock: Clock) -> None:
        self._live = live
        self._registry = registry
        self._clock = clock
        # (quota uid) -> object uid -> (expiry, usage)
        self._reserved: dict[str, dict[str, tuple[float, ResourceList]]] = {}
        self._running: dict[tuple[str, str], RunningUsage] = {}

    async def validate(self, request: AdmissionRequest) -> None:
        if (
            request.operation not in {CREATE, UPDATE}
            or request.subresource not in {"", "resize"}
            or not request.namespace
        ):
            return
        if request.new is None or request.concerns("", "resourcequotas") or request.concerns("", "events"):
            return
        quotas = await self._live.list("", "resourcequotas", request.namespace)
        resource = request.registered.resource
        charge = usage_of(resource.group, resource.plural, request.new)
        before = usage_of(resource.group, resource.plural, request.old) if request.old is not None else {}
        try:
            charged = [(quota, await self._charge(request, quota, charge, before)) for quota in quotas]
        except status.StatusError:
            self._release(meta.uid(request.new))
            raise
        if charged and request.operation == CREATE:
            request.on_reply.append(partial(self._release_if_refused, meta.uid(request.new)))
        for quota, used in charged:
            if used and not request.dry_run:
                await self._publish(quota, parse_list(quota["spec"]["hard"]), used)

    def _release(self, uid: str) -> None:
        """Release an object's reservations, and drop the entries of quotas that have no active ones."""
        now = self._clock.monotonic()
        for quota_uid, held in list(self._reserved.items()):
            held.pop(uid, None)
            if all(expiry <= now for expiry, _ in held.values()):
                del self._reserved[quota_uid]

    def _release_if_refused(self, uid: str, reply: Reply) -> None:
        """Release the reservation of a rejected write.

        After a server error it may have succeeded, so it expires instead.
        """
        if isinstance(reply, Response) and 400 <= reply.status < 500:
            self._release(uid)

    async def _charge(
        self, request: AdmissionRequest, quota: JSONObject, charge: ResourceList, before: ResourceList
    ) -> ResourceList:
        """Reserve quota for a write. Returns the resulting usage, which is empty if the write adds nothing."""
        assert request.new is not None
        spec = quota.get("spec") or {}
        is_pod = request.concerns("", "pods", subresource=request.subresource)
        if is_pod and not in_scope(spec, request.new):
            return {}
        hard = parse_list(spec.get("hard"))
        if is_pod and request.operation == CREATE:
            self._demand_compute(request, quota, hard)
        delta = {name: charge[name] - before.get(name, _ZERO) for name in charge if name in hard}
        delta = {name: change for name, change in delta.items() if change.milli_value() > 0}
        if not delta:
            return {}
        used = await self._used(quota, hard, meta.uid(request.new))
        over = sorted(name for name, change in delta.items() if hard[name] < used[name] + change)
        if over:
            raise status.forbidden(
                request.group_resource, request.name, _exceeded(meta.name(quota), over, delta, used, hard)
            )
        if not request.dry_run:
            expiry = self._clock.monotonic() + _RESERVATION_SECONDS
            self._reserved.setdefault(meta.uid(quota), {})[meta.uid(request.new)] = (expiry, charge)
        return {name: used[name] + delta.get(name, _ZERO) for name in used}

    def _demand_compute(self, request: AdmissionRequest, quota: JSONObject, hard: ResourceList) -> None:
        assert request.new is not None
        missing = missing_compute(hard, request.new)
        if missing:
            told = "; ".join(f"{name} for: {','.join(names)}" for name, names in missing.items())
            raise status.forbidden(
                request.group_resource, request.name, f"failed quota: {meta.name(quota)}: must specify {told}"
            )

    async def _used(self, quota: JSONObject, hard: ResourceList, ignored: str) -> ResourceList:
        kinds = {kind for name in hard if (kind := counted_kind(name)) is not None}
        totals = dict.fromkeys(hard, _ZERO)
        spec = quota.get("spec") or {}
        seen: set[str] = {ignored}
        for group, plural in sorted(kinds):
            if (group, plural) != ("", "pods") or not (spec.get("scopes") or spec.get("scopeSelector")):
                seen |= await self._add_running(totals, group, plural, quota)
                continue
            await self._following(group, plural).current()  # deletions end reservations
            for obj in await self._live.list(group, plural, meta.namespace(quota), fresh=True):
                seen.add(meta.uid(obj))
                if in_scope(spec, obj):
                    _add(totals, usage_of(group, plural, obj))
        for usage in self._pending(meta.uid(quota), seen):
            _add(totals, usage)
        return totals

    async def _add_running(self, totals: ResourceList, group: str, plural: str, quota: JSONObject) -> set[str]:
        """Add a resource's current usage to ``totals``; return the reserved objects that it already includes."""
        running = self._following(group, plural)
        if await running.current():
            _add(totals, running.of(meta.namespace(quota)))
        return {uid for uid in self._reserved.get(meta.uid(quota), ()) if uid in running}

    def _following(self, group: str, plural: str) -> RunningUsage:
        return self._running.setdefault((group, plural), RunningUsage(self._registry, group, plural, self._release))

    def _pending(self, quota_uid: str, seen: set[str]) -> list[ResourceList]:
        now = self._clock.monotonic()
        held = self._reserved.get(quota_uid, {})
        kept = {uid: entry for uid, entry in held.items() if uid not in seen and entry[0] > now}
        self._reserved[quota_uid] = kept
        return [usage for _, usage in kept.values()]

    async def _publish(self, quota: JSONObject, hard: ResourceList, used: ResourceList) -> None:
        registered = self._registry.any_version("", "resourcequotas")
        assert registered is not None, "quotas were listed"
        wanted = {"hard": _texts(hard), "used": _texts(used)}

        async def transform(old: JSONObject | None) -> JSONObject:
            assert old is not None
            return {**old, "status": wanted}

        try:
            await registered.store.update(meta.namespace(quota), meta.name(quota), transform, subresource="status")
        except status.StatusError as exc:
            if exc.code != 404:  # deleted meanwhile: nothing to charge
                raise


def _add(totals: ResourceList, usage: ResourceList) -> None:
    for name, quantity in usage.items():
        if name in totals:
            totals[name] = totals[name] + quantity


def _texts(quantities: ResourceList) -> dict[str, Any]:
    return {name: str(quantity) for name, quantity in quantities.items()}


def _exceeded(name: str, over: list[str], delta: ResourceList, used: ResourceList, hard: ResourceList) -> str:
    def listed(values: ResourceList) -> str:
        return ",".join(f"{key}={values[key]}" for key in over)

    return f"exceeded quota: {name}, requested: {listed(delta)}, used: {listed(used)}, limited: {listed(hard)}"
