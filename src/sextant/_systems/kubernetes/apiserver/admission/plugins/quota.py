"""ResourceQuota: rejects writes that would exceed a namespace's quotas, and updates the quotas' status.

Usage is the existing objects plus the reservations of in-flight writes, so a deletion frees quota at once. When several
API servers share a store, a fencing token (see persistence.fencing) excludes concurrent charges by the others.
"""

import zlib
from functools import partial
from typing import NamedTuple

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.podresources import ResourceList, parse_list
from sextant._shared.kube.kinds.usage import counted_kind, in_scope, missing_compute, scopes_of, usage_of
from sextant._shared.wire.http.messages import Reply, Response
from sextant._systems.etcd.engine import Engine
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, UPDATE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.admission.plugins.limited_resources import (
    LimitedResource,
    require_covering_quotas,
)
from sextant._systems.kubernetes.apiserver.admission.plugins.quota_status import QuotaStatusWriter
from sextant._systems.kubernetes.apiserver.admission.plugins.running_usage import RunningUsage
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.persistence.fencing import Fence, Reservation

_IN_FLIGHT_SECONDS = 120.0
"""The lifetime of a reservation whose request has no response yet. It exceeds the request timeout."""
_RESERVATION_SECONDS = 10.0
"""A write that is not stored this long after its response has failed, and its reservation lapses."""
_CLIENT_CLOSED = 499
_ZERO = Quantity.of(0)
_FENCES = 64
"""The number of fencing keys that namespaces share, so that deleted namespaces leave no keys behind.

All API servers must use the same value.
"""


class _PendingCharge(NamedTuple):
    """The quota usage that a write adds while it is admitted but not yet stored.

    ``before`` is the object's usage before the write. Once the stored usage differs from it, the write has landed and
    this charge no longer counts. A write that ``enters_scope`` may leave the usage unchanged; it has landed once the
    stored object is in the quota's scope.
    """

    expiry: float
    delta: ResourceList
    before: ResourceList
    stored: RunningUsage
    enters_scope: bool


class ResourceQuota(BasePlugin):
    name = "ResourceQuota"

    def __init__(
        self, live: ObjectLister, registry: ResourceRegistry, clock: Clock, shared_store: Engine | None = None
    ) -> None:
        self.limited: tuple[LimitedResource, ...] = ()
        self._live = live
        self._registry = registry
        self._clock = clock
        self._fences = (
            [Fence(shared_store, f"quota-{index}", clock) for index in range(_FENCES)] if shared_store else []
        )
        # quota uid -> object uid -> charge
        self._reserved: dict[str, dict[str, _PendingCharge]] = {}
        self._running: dict[tuple[str, str], RunningUsage] = {}
        self._statuses = QuotaStatusWriter(registry)

    async def validate(self, request: AdmissionRequest) -> None:
        if (
            request.operation not in {CREATE, UPDATE}
            or request.subresource not in {"", "resize"}
            or not request.namespace
        ):
            return
        if request.new is None or request.concerns("", "events"):
            return
        quotas = await self._live.list("", "resourcequotas", request.namespace)
        if self.limited:
            require_covering_quotas(self.limited, request, quotas)
        if not quotas:
            return
        fence = self._fences[zlib.crc32(request.namespace.encode()) % _FENCES] if self._fences else None
        token = fence.token if fence else 0
        charged = await self._charge_all(request, quotas)
        if not charged or request.dry_run:
            return
        request.on_reply.append(partial(self._settle, meta.uid(request.new), quotas))
        if fence is not None:
            request.reservations.append(Reservation(fence, partial(self._recheck, request, quotas), token))
        for quota, used in charged:
            # Admission does not read the status. In a burst of pods it is left to the controller, which watches them.
            if not (request.concerns("", "pods") and self._statuses.is_throttled(quota, self._clock.monotonic())):
                await self._statuses.write(quota, used)

    async def _recheck(self, request: AdmissionRequest, quotas: list[JSONObject]) -> None:
        await self._charge_all(request, quotas)

    async def _charge_all(
        self, request: AdmissionRequest, quotas: list[JSONObject]
    ) -> list[tuple[JSONObject, ResourceList]]:
        """Reserve a write's usage in every ResourceQuota, or in none.

        Returns the quotas whose usage grows, each with its new usage.
        """
        assert request.new is not None
        resource = request.registered.resource
        charge = usage_of(resource.group, resource.plural, request.new)
        before = usage_of(resource.group, resource.plural, request.old) if request.old is not None else {}
        try:
            return [(quota, used) for quota in quotas if (used := await self._charge(request, quota, charge, before))]
        except status.StatusError:
            self._release(meta.uid(request.new))
            raise

    def _release(self, uid: str) -> None:
        """Release the quota reserved for a write of the object with this uid.

        Also forget the quotas whose reservations have all expired.
        """
        now = self._clock.monotonic()
        for quota_uid, held in list(self._reserved.items()):
            held.pop(uid, None)
            if all(pending.expiry <= now for pending in held.values()):
                del self._reserved[quota_uid]

    def _settle(self, uid: str, quotas: list[JSONObject], reply: Reply) -> None:
        """Release the reservations for the object ``uid`` if ``reply`` refuses the write, else start their expiry.

        After a 5xx response, or if the client has disconnected, the write may still be committed.
        """
        if isinstance(reply, Response) and 400 <= reply.status < _CLIENT_CLOSED:
            self._release(uid)
            return
        expiry = self._clock.monotonic() + _RESERVATION_SECONDS
        for quota in quotas:
            if uid in (held := self._reserved.get(meta.uid(quota), {})):
                held[uid] = held[uid]._replace(expiry=expiry)

    async def _charge(
        self, request: AdmissionRequest, quota: JSONObject, charge: ResourceList, before: ResourceList
    ) -> ResourceList:
        """Reserve a write's additional usage in one ResourceQuota.

        ``charge`` and ``before`` are the object's usage after and before the write. Returns the quota's resulting
        usage, which is empty if the write adds nothing.
        """
        assert request.new is not None
        spec = quota.get("spec") or {}
        kind = (request.registered.resource.group, request.registered.resource.plural)
        if not in_scope(spec, request.new, kind):
            return {}
        hard = parse_list(spec.get("hard"))
        enters_scope = request.old is not None and not in_scope(spec, request.old, kind)
        if kind == ("", "pods") and (request.operation == CREATE or enters_scope):
            self._demand_compute(request, quota, hard)
        counted = {} if enters_scope else before
        delta = {name: charge[name] - counted.get(name, _ZERO) for name in charge if name in hard}
        delta = {name: change for name, change in delta.items() if change.milli_value() > 0}
        if not delta:
            return {}
        used = await self._used(quota, hard, kind, meta.uid(request.new))
        over = sorted(name for name, change in delta.items() if hard[name] < used[name] + change)
        if over:
            raise status.forbidden(
                request.group_resource, request.name, _exceeded(meta.name(quota), over, delta, used, hard)
            )
        if not request.dry_run:
            expiry = self._clock.monotonic() + _IN_FLIGHT_SECONDS
            pending = _PendingCharge(expiry, delta, before, self._following(*kind), enters_scope)
            self._reserved.setdefault(meta.uid(quota), {})[meta.uid(request.new)] = pending
        return {name: used[name] + delta.get(name, _ZERO) for name in used}

    def _demand_compute(self, request: AdmissionRequest, quota: JSONObject, hard: ResourceList) -> None:
        assert request.new is not None
        missing = missing_compute(hard, request.new)
        if missing:
            told = "; ".join(f"{name} for: {','.join(names)}" for name, names in missing.items())
            raise status.forbidden(
                request.group_resource, request.name, f"failed quota: {meta.name(quota)}: must specify {told}"
            )

    async def _used(
        self, quota: JSONObject, hard: ResourceList, written: tuple[str, str], ignored: str
    ) -> ResourceList:
        """Return a quota's usage of the resources in ``hard``, by stored objects and in-flight writes.

        ``written`` is the (group, plural) being written, which is counted last. The in-flight write of the object whose
        uid is ``ignored`` is left out.
        """
        kinds = {kind for name in hard if (kind := counted_kind(name)) is not None}
        totals = dict.fromkeys(hard, _ZERO)
        spec = quota.get("spec") or {}
        covered: set[str] = set()
        # The written kind comes last: nothing may be awaited between counting it and adding its pending charges.
        for group, plural in sorted(kinds, key=lambda kind: kind == written):
            running = self._following(group, plural)
            if not await running.current():
                continue
            running.expire(self._clock.now())
            if not scopes_of(spec):
                _add(totals, running.of(meta.namespace(quota)))
            elif (group, plural) == written:  # no scope matches two kinds
                for obj in await self._live.list(group, plural, meta.namespace(quota)):
                    if in_scope(spec, obj, written):
                        covered.add(meta.uid(obj))
                        _add(totals, usage_of(group, plural, obj, self._clock.now()))
        for usage in self._pending(meta.uid(quota), ignored, covered):
            _add(totals, usage)
        return totals

    def _following(self, group: str, plural: str) -> RunningUsage:
        return self._running.setdefault((group, plural), RunningUsage(self._registry, group, plural, self._release))

    def _pending(self, quota_uid: str, ignored: str, covered: set[str]) -> list[ResourceList]:
        """Return the charges that have not landed. ``covered`` has the uids of the stored objects in scope."""
        now = self._clock.monotonic()
        kept = self._reserved[quota_uid] = {
            uid: pending
            for uid, pending in self._reserved.get(quota_uid, {}).items()
            if uid != ignored
            and pending.expiry > now
            and pending.stored.of_object(uid) == pending.before
            and not (pending.enters_scope and uid in covered)
        }
        return [pending.delta for pending in kept.values()]


def _add(totals: ResourceList, usage: ResourceList) -> None:
    for name, quantity in usage.items():
        if name in totals:
            totals[name] = totals[name] + quantity


def _exceeded(name: str, over: list[str], delta: ResourceList, used: ResourceList, hard: ResourceList) -> str:
    def listed(values: ResourceList) -> str:
        return ",".join(f"{key}={values[key]}" for key in over)

    return f"exceeded quota: {name}, requested: {listed(delta)}, used: {listed(used)}, limited: {listed(hard)}"
