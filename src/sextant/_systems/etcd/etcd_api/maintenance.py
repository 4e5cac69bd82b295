"""The Maintenance and Cluster services of a store that is its cluster's only member."""

import asyncio
from collections.abc import AsyncGenerator

from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.auth.access import Caller
from sextant._systems.etcd.engine import Alarm
from sextant._systems.etcd.errors import Code, CodedError, Reason, RefusedError
from sextant._systems.etcd.etcd_api.context import RAFT_TERM, Answer, ApiContext, Unary

_GET, _ACTIVATE, _DEACTIVATE = range(3)


class Maintenance:
    def __init__(self, api: ApiContext) -> None:
        self._api = api
        self.unary: dict[str, Unary] = {
            "etcdserverpb.Maintenance/Alarm": self.alarm,
            "etcdserverpb.Maintenance/Status": self.status,
            "etcdserverpb.Maintenance/Defragment": self.defragment,
            "etcdserverpb.Maintenance/Hash": self.hash,
            "etcdserverpb.Maintenance/HashKV": self.hash_kv,
            "etcdserverpb.Maintenance/MoveLeader": self.move_leader,
            "etcdserverpb.Maintenance/Downgrade": self.unsupported,
            "etcdserverpb.Cluster/MemberList": self.member_list,
            "etcdserverpb.Cluster/MemberAdd": self.unsupported,
            "etcdserverpb.Cluster/MemberRemove": self.unsupported,
            "etcdserverpb.Cluster/MemberUpdate": self.unsupported,
            "etcdserverpb.Cluster/MemberPromote": self.unsupported,
        }

    async def alarm(self, caller: Caller, fields: Fields) -> Answer:
        action, kind = fields.get("action", _GET), fields.get("alarm", 0)
        engine, own_id = self._api.engine, self._api.headers.member_id
        if action == _GET:
            self._api.access.require_somebody(caller)
            told = [alarm for alarm in engine.alarms if kind in (0, alarm.value)]
        else:
            self._api.access.require_admin(caller)
            told = [alarm for alarm in Alarm if alarm.value == kind and fields.get("memberID", 0) in (0, own_id)]
            told = [alarm for alarm in told if await engine.set_alarm(alarm, is_on=action == _ACTIVATE)]
        return {
            "header": self._api.header(),
            "alarms": [{"memberID": own_id, "alarm": alarm.value} for alarm in told],
        }

    async def status(self, caller: Caller, _: Fields) -> Answer:
        self._api.access.require_somebody(caller)
        status = await self._api.engine.status()
        own_id = self._api.headers.member_id
        return {
            "header": self._api.header(status.revision),
            "version": status.version,
            "dbSize": status.size_bytes,
            "leader": own_id,
            "raftIndex": status.revision,
            "raftTerm": RAFT_TERM,
            "raftAppliedIndex": status.revision,
            "errors": [f"memberID:{own_id} alarm:{alarm.name} " for alarm in status.alarms],
            "dbSizeInUse": status.size_in_use_bytes,
            "storageVersion": status.version,
            "dbSizeQuota": status.quota_bytes,
            "downgradeInfo": {},
        }

    async def defragment(self, caller: Caller, _: Fields) -> Answer:
        self._api.access.require_admin(caller)
        await self._api.engine.defragment()
        return {"header": self._api.header()}

    async def hash(self, caller: Caller, _: Fields) -> Answer:
        self._api.access.require_admin(caller)
        found = await self._api.engine.hash_kv()
        return {"header": self._api.header(found.current_revision), "hash": found.hash}

    async def hash_kv(self, caller: Caller, fields: Fields) -> Answer:
        self._api.access.require_admin(caller)
        found = await self._api.engine.hash_kv(fields.get("revision", 0))
        return {
            "header": self._api.header(found.current_revision),
            "hash": found.hash,
            # etcd's word for never
            "compact_revision": found.compact_revision or -1,
            "hash_revision": found.revision,
        }

    async def move_leader(self, caller: Caller, fields: Fields) -> Answer:
        """Serve the MoveLeader RPC.

        It succeeds without effect if the target is this member, the only one, else it fails.
        """
        self._api.access.require_admin(caller)
        if fields.get("targetID", 0) != self._api.headers.member_id:
            raise RefusedError(Reason.BAD_TRANSFEREE)
        return {"header": self._api.header()}

    async def unsupported(self, caller: Caller, _: Fields) -> Answer:
        self._api.access.require_admin(caller)
        raise CodedError(Code.UNIMPLEMENTED, "sextant: the embedded store has exactly one member")

    async def member_list(self, caller: Caller, _: Fields) -> Answer:
        self._api.access.require_somebody(caller)
        member = {
            "ID": self._api.headers.member_id,
            "name": self._api.name,
            "peerURLs": self._api.peer_urls,
            "clientURLs": self._api.client_urls,
        }
        return {"header": self._api.header(), "members": [member]}

    async def snapshot(self, caller: Caller) -> AsyncGenerator[Fields]:
        """Serve the Snapshot RPC: yield responses with the chunks of a store snapshot, followed by its SHA-256."""
        self._api.access.require_admin(caller)
        version = (await self._api.engine.status()).version
        snapshot = await self._api.engine.snapshot()
        try:
            left, chunks = snapshot.size, snapshot.chunks()
            while (chunk := await asyncio.to_thread(next, chunks, None)) is not None:
                left = max(0, left - len(chunk))
                yield {"remaining_bytes": left, "blob": chunk, "version": version}
        finally:
            # the kernel takes a while to free a large file
            await asyncio.shield(asyncio.get_running_loop().run_in_executor(None, snapshot.close))
