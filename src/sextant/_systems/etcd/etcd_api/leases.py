"""etcd's Lease service."""

from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.auth.access import Caller
from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.etcd.etcd_api.context import Answer, ApiContext, Unary
from sextant._systems.etcd.etcd_api.lease_access import LeaseAccess


class Leases:
    def __init__(self, api: ApiContext) -> None:
        self._api = api
        self.unary: dict[str, Unary] = {
            "etcdserverpb.Lease/LeaseGrant": self.grant,
            "etcdserverpb.Lease/LeaseRevoke": self.revoke,
            "etcdserverpb.Lease/LeaseTimeToLive": self.time_to_live,
            "etcdserverpb.Lease/LeaseLeases": self.leases,
        }

    async def grant(self, caller: Caller, fields: Fields) -> Answer:
        self._api.access.require_somebody(caller)
        lease = await self._api.engine.lease_grant(fields.get("TTL", 0), fields.get("ID", 0))
        return {"header": self._api.header(), "ID": lease.id, "TTL": lease.granted_ttl}

    async def revoke(self, caller: Caller, fields: Fields) -> Answer:
        lease_id = fields.get("ID", 0)
        writing = self._writing(caller)
        await writing.check_ahead(lease_id)
        # first: the writes that wait too may attach keys which the caller must not delete
        await self._api.engine.writable()
        writing.check_rest(lease_id)
        return {"header": self._api.header(await self._api.engine.lease_revoke(lease_id))}

    async def keep_alive(self, caller: Caller, fields: Fields) -> Fields:
        """Handle one LeaseKeepAlive request. A TTL of 0 in the response means that the lease does not exist."""
        lease_id = fields.get("ID", 0)
        if self._api.access.is_enabled:
            await self._writing(caller).check(lease_id)
        try:
            ttl = (await self._api.engine.lease_keep_alive(lease_id)).granted_ttl
        except RefusedError as exc:
            if exc.reason is not Reason.LEASE_NOT_FOUND:
                raise
            ttl = 0
        return {"header": self._api.header(), "ID": lease_id, "TTL": ttl}

    async def time_to_live(self, caller: Caller, fields: Fields) -> Answer:
        lease_id, keys = fields.get("ID", 0), fields.get("keys", False)
        self._api.access.require_somebody(caller)
        if keys:
            await self._require_reads(caller, [lease_id])
        header = self._api.header()  # writes go on while many keys are sorted
        lease = await self._api.engine.lease_time_to_live(lease_id, keys=keys)
        return {
            "header": header,
            "ID": lease.id,
            "TTL": lease.remaining,
            "grantedTTL": lease.granted_ttl,
            "keys": lease.keys,
        }

    async def leases(self, caller: Caller, _: Fields) -> Answer:
        self._api.access.require_somebody(caller)
        found = await self._api.engine.leases()
        await self._require_reads(caller, found)
        return {"header": self._api.header(), "leases": [{"ID": lease_id} for lease_id in found]}

    def _writing(self, caller: Caller) -> LeaseAccess:
        return LeaseAccess(self._api.engine, self._api.access, caller, self._api.access.require_writes)

    async def _require_reads(self, caller: Caller, leases: list[int]) -> None:
        if self._api.access.is_enabled:
            reading = LeaseAccess(self._api.engine, self._api.access, caller, self._api.access.require_reads)
            piece = TimeSlice()
            for lease_id in leases:
                await piece.next()
                await reading.check(lease_id)
