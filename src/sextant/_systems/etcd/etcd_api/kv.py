"""etcd's KV service."""

from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.auth.access import Caller
from sextant._systems.etcd.etcd_api.context import Answer, ApiContext, Unary
from sextant._systems.etcd.etcd_proto import convert


class KV:
    def __init__(self, api: ApiContext) -> None:
        self._api = api
        self.unary: dict[str, Unary] = {
            "etcdserverpb.KV/Range": self.range,
            "etcdserverpb.KV/Put": self.put,
            "etcdserverpb.KV/DeleteRange": self.delete_range,
            "etcdserverpb.KV/Txn": self.txn,
            "etcdserverpb.KV/Compact": self.compact,
        }

    async def range(self, caller: Caller, fields: Fields) -> Answer:
        request = convert.range_request(fields)
        self._api.require(caller, request)
        return await self._api.engine.range_in_slices(request)

    async def put(self, caller: Caller, fields: Fields) -> Answer:
        request = convert.put_request(fields)
        await self._api.authorize(caller, request)
        return await self._api.engine.put(request)

    async def delete_range(self, caller: Caller, fields: Fields) -> Answer:
        request = convert.delete_range_request(fields)
        self._api.require(caller, request)
        return await self._api.engine.delete_range(request)

    async def txn(self, caller: Caller, fields: Fields) -> Answer:
        request = convert.txn_request(fields)
        await self._api.authorize(caller, request)
        return await self._api.engine.txn(request)

    async def compact(self, caller: Caller, fields: Fields) -> Answer:
        self._api.access.require_admin(caller)
        await self._api.engine.compact(fields.get("revision", 0), physical=fields.get("physical", False))
        return {"header": self._api.header()}
